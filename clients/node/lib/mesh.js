'use strict';

const { INTERNALS } = require('./adapters/internals.js');
const {
  parseAddress,
  parseCallerSignOut,
  parseFlag,
  parseSignOut,
  parseToken,
  parseVerifyOptions,
  parseWatchOptions,
  parseWhenBlind,
  rejectUnknownOptions,
  stripBearer,
} = require('./arguments.js');
const { sleep } = require('./builtins.js');
const { Loader } = require('./cache/loader.js');
const { Store } = require('./cache/store.js');
const { Verifier } = require('./cache/verifier.js');
const { Endpoint } = require('./calls/endpoint.js');
const { Nodes } = require('./calls/nodes.js');
const { Router } = require('./calls/router.js');
const { POSTDATED, isClaims, isPostdated } = require('./claims.js');
const { Refused, SetupError, invalidArgument } = require('./errors.js');
const { createLocalVerifier } = require('./local.js');
const { RefreshVerifier } = require('./refresh.js');
const { Counters } = require('./reports/counters.js');
const { ReportSender } = require('./reports/sender.js');
const { signOut, signOutCaller } = require('./sign-out.js');
const { Follower } = require('./stream/follower.js');
const { Instant } = require('./stream/instant.js');
const { findProblem, hasRevocableIds } = require('./stream/names.js');
const { Reporter } = require('./stream/reporter.js');
const { State } = require('./stream/state.js');
const { OwnWatches } = require('./watch/own-watches.js');
const { Watcher } = require('./watch/watcher.js');

/** @import { Claims, Logger, Options, ReadyOptions, SignOutOptions, SignOutTarget } from '../types/index.js' */
/** @import { VerifyOptions, WatchOptions, WhenBlind } from '../types/index.js' */
/** @import { Internals } from './adapters/internals.js' */
/** @import { Policy } from './arguments.js' */

const MESH_OPTIONS = ['client', 'secret', 'whenBlind', 'startBlind', 'logger', 'tls', 'cacheSize'];
/** The default timeout of `ready`, and the time before `startBlind` applies. All times are in milliseconds. */
const START_TIMEOUT = 10_000;
const POLL_INTERVAL = 5;
const SWEEP_INTERVAL = 10_000;
const DEFAULT_CACHE_SIZE = 10_000;
const NOT_REVOCABLE =
  'it is not a JWT with an issuer, or an ID is neither a string of up to 1,024 bytes nor a safe integer';

/** @type {Logger} */
const PROCESS_WARNINGS = {
  info: (message) => process.emitWarning(message, 'AuthmeshWarning'),
  warn: (message) => process.emitWarning(message, 'AuthmeshWarning'),
};

/**
 * A token cache with a local copy of a cluster's revocations. It is "coherent" while it has proof that the copy is
 * complete, and "blind" otherwise. `types/index.d.ts` documents the methods.
 */
class Mesh {
  /** @type {State} */
  #state = new State({
    onChange: () => this.#watcher.onRevocations(),
    cachedTokens: () => this.#store.entries(),
    onNewTable: () => this.#store.clear(),
    onNewStream: () => {
      this.#nodes.onNewStream();
      this.#reports.onNewStream();
    },
  });
  #counters = new Counters();
  #ownWatches = new OwnWatches();
  #endpoints;
  /** @type {ReportSender} */
  #reports;
  #reporter;
  #follower;
  #nodes;
  #store;
  #verifier;
  #refreshTokens;
  /** @type {Watcher} */
  #watcher;
  #sweepTimer;
  #maxBlindTime;
  #startBlind;

  /**
   * @param {string | URL | readonly (string | URL)[]} addresses
   * @param {Options} options
   */
  constructor(addresses, options) {
    rejectUnknownOptions(options, MESH_OPTIONS);
    const { client, secret, whenBlind = 'serve', startBlind, logger = PROCESS_WARNINGS, tls } = options;
    const { cacheSize = DEFAULT_CACHE_SIZE } = options;
    const urls = [addresses].flat().map(parseAddress);
    if (urls.length === 0) throw invalidArgument('the list of addresses is empty');
    if (typeof client !== 'string' || !client) throw invalidArgument('client must be a name from server.followers');
    if (typeof secret !== 'string' || !secret.trim()) {
      throw invalidArgument(`secret is empty: \`authmesh client-secret ${client} --follower\` prints it`);
    }
    if (typeof logger?.info !== 'function' || typeof logger.warn !== 'function') {
      throw invalidArgument('logger must have the methods info and warn');
    }
    if (tls && urls.some((url) => url.protocol !== 'https:')) {
      throw invalidArgument('tls is set, but an address does not start with https://');
    }
    if (!Number.isSafeInteger(cacheSize) || cacheSize < 1) throw invalidArgument('cacheSize must be 1 or more');
    this.#maxBlindTime = parseWhenBlind(whenBlind);
    this.#startBlind = parseFlag(startBlind, 'startBlind');

    const state = this.#state;
    const credentials = { auth: `${client}:${secret.trim()}`, tls };
    this.#endpoints = urls.map((url) => new Endpoint(url, credentials));
    const router = new Router(this.#endpoints, state);
    this.#reporter = new Reporter(state, logger);
    this.#nodes = new Nodes(router, state);
    this.#store = new Store(cacheSize);
    const loader = new Loader(this.#nodes, this.#store, state, this.#reporter);
    this.#verifier = new Verifier(this.#store, loader, state, this.#counters, this.#reporter);
    this.#refreshTokens = new RefreshVerifier(router, state, this.#reporter);
    this.#watcher = new Watcher(this.#store, loader, state, () => this.#followWhileNeeded());
    this.#reports = new ReportSender(router, this.#nodes, () => this.status());
    this.#sweepTimer = setInterval(
      () => this.#store.sweep((entry) => entry.isDead(state.tags)),
      SWEEP_INTERVAL,
    ).unref();
    this.#follower = new Follower(urls, credentials, state, this.#reporter);
    this.#follower.start();
  }

  /** @returns {Internals} */
  get [INTERNALS]() {
    return {
      bind: (options) => {
        const policy = this.#toPolicy(options);
        this.#reports.needsAudience = true;
        return (token) => this.#verifier.verify(token, policy);
      },
      check: this.#check.bind(this),
      watch: (...args) => this.#watcher.watch(...args),
      hasOwnWatch: this.#ownWatches.has,
      counters: this.#counters,
      reporter: this.#reporter,
    };
  }

  get coherent() {
    return this.#state.blindTime() < 0;
  }

  /** @param {ReadyOptions} [options] */
  async ready(options = {}) {
    rejectUnknownOptions(options, ['timeout']);
    const { timeout = START_TIMEOUT } = options;
    if (typeof timeout !== 'number' || !(timeout >= 0))
      throw invalidArgument('timeout must be a number of milliseconds');
    const state = this.#state;
    const deadline = performance.now() + timeout;
    // Handlers may call this for each request, and must not all wait during a long outage.
    const maxOutage = options.timeout === undefined ? START_TIMEOUT : Infinity;
    while (!this.coherent && !state.isClosed && performance.now() < deadline && state.outageTime() < maxOutage) {
      await sleep(POLL_INTERVAL);
    }
    if (!state.table && state.isMisconfigured()) throw new SetupError(state.cause());
    return state.table !== undefined;
  }

  /**
   * @param {string} token
   * @param {VerifyOptions} [options]
   */
  async verify(token, options = {}) {
    const policy = this.#toPolicy(options);
    // A request without an `Authorization` header is not a bug of the service.
    if (token === undefined || token === null) throw new Refused('missing');
    try {
      const claims = this.#verifier.verify(stripBearer(token), policy);
      return isClaims(claims) ? claims : await claims;
    } catch (error) {
      throw this.#counters.count(error);
    }
  }

  /** @param {unknown} token */
  async verifyRefreshToken(token) {
    try {
      return await this.#refreshTokens.verify(token);
    } catch (error) {
      throw this.#counters.count(error);
    }
  }

  /**
   * @param {object} claims
   * @param {SignOutOptions} [options]
   */
  async signOutUser(claims, options = {}) {
    return signOutCaller(parseCallerSignOut('user', claims, options), this.#nodes, this.#reporter);
  }

  /**
   * @param {object} claims
   * @param {SignOutOptions} [options]
   */
  async signOutSession(claims, options = {}) {
    return signOutCaller(parseCallerSignOut('session', claims, options), this.#nodes, this.#reporter);
  }

  /** @param {SignOutTarget} target */
  async signOut(target) {
    return signOut(parseSignOut(target), this.#nodes, this.#reporter);
  }

  /**
   * @param {string} token
   * @param {WatchOptions} [options]
   */
  watch(token, options = {}) {
    const [bare, { signal }] = [stripBearer(token), parseWatchOptions(options)];
    return signal?.aborted ? signal : this.#ownWatches.add(bare, this.#watcher.watch(bare, signal));
  }

  /**
   * @param {string} token
   * @param {object} claims
   * @param {WhenBlind} [whenBlind]
   */
  check(token, claims, whenBlind) {
    try {
      this.#check(token, claims, whenBlind);
    } catch (error) {
      throw this.#counters.count(error);
    }
  }

  /** @type {Internals['check']} */
  #check(token, claims, whenBlind) {
    const maxBlindTime = whenBlind === undefined ? this.#maxBlindTime : parseWhenBlind(whenBlind);
    const jwt = parseToken(token, claims);
    const payload = /** @type {Claims} */ (claims);
    const state = this.#state;
    if (state.isClosed) throw new Refused('closed');

    const reason = state.table?.judge(jwt, payload);
    if (reason === 'issuer') throw new Refused(reason, { detail: this.#reporter.reportIssuer(payload.iss) });
    if (reason === 'invalid') {
      const problem = findProblem(state.table?.ruleFor(payload.iss), payload);
      if (problem) this.#reporter.warnRarely(problem, `a token was rejected: ${problem}`);
      throw new Refused(reason, { detail: problem ?? NOT_REVOCABLE });
    }
    if (reason) throw new Refused(reason);
    if (state.isSignedOutEarly(jwt, payload)) throw new Refused('revoked');
    if (isPostdated(payload)) {
      this.#reporter.warnRarely(POSTDATED, `a token was rejected: ${POSTDATED}`);
      throw new Refused('invalid', { detail: POSTDATED });
    }

    const blindTime = state.blindTime();
    if (blindTime < 0) return;
    this.#reporter.reportState();

    // Until the first table has arrived, every token is rejected, unless `startBlind` applies.
    const hasStarted = state.table || (this.#startBlind && blindTime >= START_TIMEOUT && !state.isMisconfigured());
    if (!hasStarted || blindTime >= maxBlindTime) throw new Refused('blind');
    if (!state.table && (typeof payload.iss !== 'string' || !hasRevocableIds(payload))) {
      throw new Refused('invalid', { detail: NOT_REVOCABLE });
    }
  }

  status() {
    const [state, coherent] = [this.#state, this.coherent];
    const { setupError } = this.#nodes;
    return {
      ready: state.table !== undefined && !state.isClosed && setupError === null,
      setupError,
      loaded: state.table !== undefined,
      coherent,
      cause: coherent ? null : state.cause(),
      blindSince: coherent ? null : state.blindSince(),
      revocations: state.table?.size ?? 0,
      ...this.#counters.snapshot(),
      blindTime: Math.floor(state.totalBlindTime()),
      cached: this.#store.size,
      cacheBytes: this.#store.bytes + (state.table?.cacheBytes ?? 0),
      revocationBytes: state.table?.revocationBytes ?? 0,
    };
  }

  close() {
    if (this.#state.isClosed) return;
    this.#state.closedAt = new Instant();
    for (const endpoint of this.#endpoints) endpoint.closeBusy();
    void this.#reports.close().then(() => {
      for (const endpoint of this.#endpoints) endpoint.closeIdle();
    });
    this.#watcher.close();
    this.#followWhileNeeded();
    clearInterval(this.#sweepTimer);
  }

  /** A sign-out must end an event stream in its grace period, even one that begins after `close`. */
  #followWhileNeeded() {
    if (this.#state.isClosed && this.#watcher.isIdle) this.#follower.stop();
    else this.#follower.start();
  }

  /**
   * @param {VerifyOptions} options
   * @returns {Policy}
   */
  #toPolicy(options) {
    const { scopes, requirements, maxAge, whenBlind, maxBlindTime, fallback } = parseVerifyOptions(options);
    const context = { whenBlind, scopes, reporter: this.#reporter, isFallback: true };
    const local = fallback && createLocalVerifier(this.#check.bind(this), fallback, context);
    return { scopes, requirements, maxAge, maxBlindTime: maxBlindTime ?? this.#maxBlindTime, fallback: local };
  }
}

module.exports = { MESH_OPTIONS, Mesh };

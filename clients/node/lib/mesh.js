'use strict';

const { setTimeout: sleep } = require('node:timers/promises');

const { parseAddress, parseToken, parseWhenBlind, rejectUnknownOptions } = require('./arguments.js');
const { Refused, SetupError, invalidArgument } = require('./errors.js');
const { Follower } = require('./stream/follower.js');
const { Reporter } = require('./stream/reporter.js');
const { State } = require('./stream/state.js');

/** @import { Claims, Logger, Options, ReadyOptions, WhenBlind } from '../types/index.js' */

/** The default timeout of `ready`, and the time before `startBlind` applies. All times are in milliseconds. */
const START_TIMEOUT = 10_000;
const POLL_INTERVAL = 5;

/** @type {Logger} */
const PROCESS_WARNINGS = {
  info: (message) => process.emitWarning(message, 'AuthmeshWarning'),
  warn: (message) => process.emitWarning(message, 'AuthmeshWarning'),
};

/**
 * A local copy of a cluster's revocations. It is "coherent" while it has proof that the copy is complete, and "blind"
 * otherwise. `types/index.d.ts` documents the methods.
 */
class Mesh {
  #state = new State();
  #reporter;
  #follower;
  #maxBlindTime;
  #startBlind;

  /**
   * @param {string | URL | readonly (string | URL)[]} addresses
   * @param {Options} options
   */
  constructor(addresses, options) {
    rejectUnknownOptions(options, ['client', 'secret', 'whenBlind', 'startBlind', 'logger', 'tls']);
    const { client, secret, whenBlind = 'serve', startBlind = false, logger = PROCESS_WARNINGS, tls } = options;
    const urls = [addresses].flat().map(parseAddress);
    if (urls.length === 0) throw invalidArgument('the list of addresses is empty');
    if (typeof client !== 'string' || !client) throw invalidArgument('client must be a name from server.followers');
    if (typeof secret !== 'string' || !secret.trim()) {
      throw invalidArgument(`secret is empty: \`authmesh client-secret ${client} --follower\` prints it`);
    }
    if (typeof startBlind !== 'boolean') throw invalidArgument('startBlind must be true or false');
    if (typeof logger?.info !== 'function' || typeof logger.warn !== 'function') {
      throw invalidArgument('logger must have the methods info and warn');
    }
    if (tls && urls.some((url) => url.protocol !== 'https:')) {
      throw invalidArgument('tls is set, but an address does not start with https://');
    }
    this.#maxBlindTime = parseWhenBlind(whenBlind);
    this.#startBlind = startBlind;
    this.#reporter = new Reporter(this.#state, logger);
    this.#follower = new Follower(urls, { auth: `${client}:${secret.trim()}`, tls }, this.#state, this.#reporter);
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
   * @param {object} claims
   * @param {WhenBlind} [whenBlind]
   */
  check(token, claims, whenBlind) {
    const maxBlindTime = whenBlind === undefined ? this.#maxBlindTime : parseWhenBlind(whenBlind);
    const [jwt, payload, state] = [parseToken(token, claims), /** @type {Claims} */ (claims), this.#state];
    const reason = state.table?.judge(jwt, payload);
    if (reason === 'issuer') throw new Refused(reason, { detail: this.#reporter.reportIssuer(payload.iss) });
    if (reason === 'invalid') throw new Refused(reason, { detail: 'it is not a JWT' });
    if (reason) throw new Refused(reason);
    const blindTime = state.blindTime();
    if (blindTime < 0) return;
    this.#reporter.reportState();
    // Until the first table has arrived, every token is rejected, unless `startBlind` applies.
    const hasStarted = state.table || (this.#startBlind && blindTime >= START_TIMEOUT && !state.isMisconfigured());
    if (!hasStarted || blindTime >= maxBlindTime) throw new Refused('blind');
  }

  status() {
    const [state, coherent] = [this.#state, this.coherent];
    return {
      loaded: state.table !== undefined,
      coherent,
      cause: coherent ? null : state.cause(),
      blindSince: coherent ? null : state.blindSince(),
      revocations: state.table?.size ?? 0,
    };
  }

  close() {
    this.#follower.stop();
  }
}

module.exports = { Mesh };

'use strict';

const { INTERNALS } = require('./adapters/internals.js');
const {
  parseCallerSignOut,
  parseDuration,
  parseSignOut,
  parseToken,
  parseVerifyOptions,
  parseWatchOptions,
  parseWhenBlind,
  rejectUnknownOptions,
  stripBearer,
} = require('./arguments.js');
const { crypto, sleep } = require('./builtins.js');
const { isApiKey, toTarget } = require('./caller.js');
const { POSTDATED, isPostdated, rejectBound } = require('./claims.js');
const { Refused, SignOutError, invalidArgument } = require('./errors.js');
const { NamedClaims, checkTimes } = require('./fake-claims.js');
const { OwnIssuer } = require('./fake-own-tokens.js');
const { createLocalVerifier } = require('./local.js');
const { parseRefreshToken } = require('./refresh.js');
const { Counters } = require('./reports/counters.js');
const { requireClaims } = require('./required-claims.js');
const { requireScopes } = require('./scopes.js');
const { claimValues, fillMissing, hasRevocableIds, parseJwtPart, toId } = require('./stream/names.js');
const { LEEWAY, timeLeft } = require('./watch/expiry.js');
const { Listeners } = require('./watch/listeners.js');
const { OwnWatches } = require('./watch/own-watches.js');

/** @import { Claims, SignOut, SignOutOptions, VerifyOptions, WatchOptions, WhenBlind } from '../types/index.js' */
/** @import { Admission, Internals } from './adapters/internals.js' */

const OUTAGE = 'the outage is simulated';
const MAX_TIMER_DELAY = 2 ** 31 - 1;

/** A fake `Mesh` for unit tests. `types/testing.d.ts` documents it. "Blind" means that revocations may be missing. */
class FakeMesh {
  /** @type {SignOut[]} */
  signOuts = [];
  /** @type {Map<string, Claims>} */
  #issued = new Map();
  /** @type {Set<string>} The tokens that a real mesh would have cached. */
  #cached = new Set();
  #counters = new Counters();
  #pastBlindTime = 0;
  /** @type {Set<() => void>} Each ends one watch if it is due. */
  #watches = new Set();
  #ownWatches = new OwnWatches();
  #closedAt = Infinity;
  /** @type {((token: string, claims: Claims) => boolean)[]} Each returns whether a token is revoked. */
  #revocations = [];
  /** @type {Date | null} */
  #blindSince = null;
  #maxBlindTime;
  #names;
  #leeway;
  #ownIssuer;

  /** @param {import('../types/testing.js').FakeOptions} [options] */
  constructor(options = {}) {
    rejectUnknownOptions(options, ['whenBlind', 'namedClaims', 'leeway', 'ownTokens']);
    this.#names = new NamedClaims(options.namedClaims);
    this.#ownIssuer = options.ownTokens && new OwnIssuer(options.ownTokens, options.namedClaims);
    this.#leeway = parseDuration(options.leeway, 'leeway') ?? LEEWAY;
    this.#maxBlindTime = parseWhenBlind(options.whenBlind ?? 'serve');
  }

  /** @returns {Partial<Internals>} For the rest, adapters call the public methods, which a test may have replaced. */
  get [INTERNALS]() {
    return { watch: this.#watch.bind(this), hasOwnWatch: this.#ownWatches.has };
  }

  get #isClosed() {
    return this.#closedAt < Infinity;
  }

  get coherent() {
    return this.#blindSince === null;
  }

  async ready() {
    return true;
  }

  /**
   * @param {string} header
   * @param {VerifyOptions} [options]
   */
  async verify(header, options = {}) {
    try {
      return await this.#verify(header, options);
    } catch (error) {
      throw this.#counters.count(error);
    }
  }

  /**
   * @param {string} header
   * @param {VerifyOptions} options
   */
  #verify(header, options) {
    const { scopes, requirements, maxAge, whenBlind, fallback } = parseVerifyOptions(options);
    if (header === undefined || header === null) throw new Refused('missing');
    const token = stripBearer(header);
    if (this.#isClosed) throw new Refused('closed');

    const isHit = this.#cached.has(token) && (this.coherent ? maxAge !== 0 : maxAge === undefined);
    this.#counters[isHit ? 'hits' : 'misses'] += 1;
    if (!isHit && !this.coherent) {
      if (!fallback) throw new Refused('unavailable', { detail: OUTAGE });
      return createLocalVerifier(this.#check.bind(this), fallback, { whenBlind, scopes, isFallback: true })(token);
    }

    const payload = this.#find(token);
    if (!payload) throw new Refused('invalid');
    const claims = this.#accept(token, payload, whenBlind);
    this.#cached.add(token);
    if (!this.coherent) this.#counters.stale += 1;

    requireScopes(claims.scope, scopes);
    requireClaims(requirements, claims, this.#names.read(payload));
    return claims;
  }

  /** @param {unknown} value */
  async verifyRefreshToken(value) {
    try {
      const token = parseRefreshToken(value);
      if (this.#isClosed) throw new Refused('closed');
      if (!this.coherent) throw new Refused('unavailable', { detail: OUTAGE });
      const payload = this.#ownIssuer?.read(token, 'refresh');
      if (payload) return this.#accept(token, payload);
      throw new Refused('invalid', { detail: 'the fake takes refresh tokens only as JWTs, and with ownTokens' });
    } catch (error) {
      throw this.#counters.count(error);
    }
  }

  /** @param {string} token */
  #find(token) {
    return this.#issued.get(token) ?? this.#ownIssuer?.read(token, 'access');
  }

  /** @param {string} token */
  #findIfValid(token) {
    try {
      return this.#find(token);
    } catch {
      return undefined;
    }
  }

  /**
   * @param {string} token
   * @param {Claims} payload
   * @param {WhenBlind} [whenBlind]
   */
  #accept(token, payload, whenBlind) {
    checkTimes(payload, this.#leeway);
    this.#check(token, payload, whenBlind);
    const claims = this.#names.normalize(payload);
    rejectBound(claims);
    return claims;
  }

  /**
   * @param {object} claims
   * @param {SignOutOptions} [options]
   */
  async signOutUser(claims, options = {}) {
    return this.#signOutCaller(parseCallerSignOut('user', claims, options));
  }

  /**
   * @param {object} claims
   * @param {SignOutOptions} [options]
   */
  async signOutSession(claims, options = {}) {
    return this.#signOutCaller(parseCallerSignOut('session', claims, options));
  }

  /** @param {import('./caller.js').CallerSignOut} request */
  #signOutCaller(request) {
    const target = toTarget({ ...request, claims: this.#names.withIds(this.#addIssuer(request.claims)) });
    return this.signOut(request.tokensOnly ? { ...target, tokensOnly: true } : target);
  }

  /**
   * As at a node, claims without `iss` belong to the issuer whose tokens omit it.
   * @param {Claims} claims
   */
  #addIssuer(claims) {
    const issuers = [...this.#issued.values()].map(({ iss }) => iss);
    if (claims.iss || issuers.some((iss) => !iss)) return claims;

    const completed = this.#ownIssuer?.adopt(claims) ?? claims;
    if (issuers.every((iss) => iss === completed.iss)) return completed;
    throw new SignOutError("the sign-out failed: the claims have no iss, but a provider's tokens have one");
  }

  /** @param {import('../types/index.js').SignOutTarget} target */
  async signOut(target) {
    const parsed = parseSignOut(target);
    if (this.#isClosed) throw new SignOutError('the sign-out failed: the mesh is closed');
    if (!this.coherent) throw new SignOutError(`the sign-out failed: ${OUTAGE}`, { retryable: true });

    const { subject, token } = parsed;
    this.signOuts.push({ ...parsed });
    if (token) this.revokeToken(token);
    else this.#revokeUpToNow((claims) => this.#isTarget(claims, parsed), Boolean(subject));

    // A token from the rest of this second would be revoked too. One sleep also ends if the clock is frozen.
    if (subject) await sleep(1010 - (Date.now() % 1000));
    return {
      state: /** @type {const} */ ('committed'),
      succeeded: true,
      retryable: false,
      complete: true,
      effects: [],
    };
  }

  /**
   * @param {Claims} claims
   * @param {SignOut} target
   */
  #isTarget(claims, { subject, session, exceptSession, issuer }) {
    const { iss = issuer } = claims;
    /** @type {(name: 'sub' | 'sid', id?: string) => boolean} A named ID does not hide the standard one. */
    const has = (name, id) => [claims, this.#names.withIds(claims)].some((ids) => toId(ids[name]) === id);
    const isExempt = (issuer ? iss !== issuer : isApiKey({ iss })) || (exceptSession && has('sid', exceptSession));
    return !isExempt && (subject ? has('sub', subject) : has('sid', session));
  }

  /**
   * @param {string} header
   * @param {WatchOptions} [options]
   */
  watch(header, options = {}) {
    const [token, { signal }] = [stripBearer(header), parseWatchOptions(options)];
    return signal?.aborted ? signal : this.#ownWatches.add(token, this.#watch(token, signal));
  }

  /**
   * @param {string} token
   * @param {AbortSignal | undefined} signal
   * @param {Claims} [ownClaims]
   * @param {Admission} [admission]
   */
  #watch(token, signal, ownClaims, admission) {
    const issued = ownClaims ? undefined : this.#findIfValid(token);
    const claims = ownClaims ?? issued ?? admission?.claims;
    const expiry = Date.now() + (issued ? timeLeft(issued, this.#leeway) : timeLeft(claims ?? {}));

    /** @type {NodeJS.Timeout | undefined} */
    let timer;
    const listeners = new Listeners(() => {
      clearTimeout(timer);
      this.#watches.delete(review);
    });

    const expire = () => {
      listeners.abortAll(this.#isClosed ? new Refused('closed') : new Refused('invalid', { reasonCode: 'expired' }));
    };

    const review = () => {
      clearTimeout(timer);
      const delay = Math.min(expiry, this.#closedAt) + (admission?.grace ?? 0) - Date.now();
      if (this.#isRevoked(token, claims ?? {})) listeners.abortAll(new Refused('revoked'));
      else if (delay <= 0) expire();
      else if (!claims && this.coherent) listeners.abortAll(new Refused('invalid'));
      else if (delay <= MAX_TIMER_DELAY) timer = setTimeout(expire, delay).unref();
    };

    this.#watches.add(review);
    queueMicrotask(() => this.#reviewWatches());
    return listeners.add(signal);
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
    if (this.#isClosed) throw new Refused('closed');
    let payload = /** @type {Claims} */ (claims);
    if (this.#ownIssuer && !this.#issued.has(jwt)) payload = this.#ownIssuer.match(payload);
    if (!hasRevocableIds(payload, this.#names.read(payload))) throw new Refused('invalid');
    if (this.#isRevoked(jwt, payload)) throw new Refused('revoked');
    if (isPostdated(payload)) throw new Refused('invalid', { detail: POSTDATED });
    if (this.#blindSince && Date.now() - this.#blindSince.getTime() >= maxBlindTime) throw new Refused('blind');
  }

  status() {
    return {
      ready: !this.#isClosed,
      setupError: null,
      loaded: true,
      coherent: this.coherent,
      cause: this.coherent ? null : OUTAGE,
      blindSince: this.#blindSince,
      revocations: this.#revocations.length,
      ...this.#counters.snapshot(),
      blindTime: this.#pastBlindTime + (this.#blindSince ? Date.now() - this.#blindSince.getTime() : 0),
      cached: this.#cached.size,
      cacheBytes: 0,
      revocationBytes: 0,
    };
  }

  close() {
    this.#closedAt = Math.min(this.#closedAt, Date.now());
    this.#reviewWatches();
  }

  /** @param {Claims} claims */
  issue(claims) {
    if (typeof claims !== 'object' || !claims) throw invalidArgument("issue needs claims, such as { sub: 'alice' }");
    const token = `fake-${crypto.randomUUID()}`;
    this.#issued.set(token, JSON.parse(JSON.stringify(claims)));
    return token;
  }

  /** @param {Claims} wanted */
  revoke(wanted) {
    const pairs = typeof wanted === 'object' ? Object.entries(wanted ?? {}) : [];
    if (pairs.length === 0) throw invalidArgument("revoke needs claims, such as { sub: 'alice' }");
    this.#revokeUpToNow((payload) => {
      const claims = { ...this.#names.normalize(payload), ...payload, ...this.#names.read(payload) };
      return pairs.every(([name, value]) => claimValues(claims[name]).includes(String(value)));
    });
  }

  /** @param {string} token */
  revokeToken(token) {
    const revoked = stripBearer(token);
    this.#revocations.push((jwt) => jwt === revoked);
    this.#reviewWatches();
  }

  goBlind(milliseconds = 0) {
    this.#blindSince = new Date(Date.now() - milliseconds);
  }

  recover() {
    this.#pastBlindTime = this.status().blindTime;
    this.#blindSince = null;
  }

  /**
   * @param {(claims: Claims) => boolean} matches
   * @param {boolean} [sparesLaterTokens] Whether a token without `iat` passes if `issue` creates it later.
   */
  #revokeUpToNow(matches, sparesLaterTokens = false) {
    const earlierTokens = new Set(this.#issued.keys());
    const notBefore = Math.floor(Date.now() / 1000);
    this.#revocations.push((token, claims) => {
      const isNewer =
        typeof claims.iat === 'number'
          ? Math.floor(claims.iat) > notBefore
          : sparesLaterTokens && this.#issued.has(token) && !earlierTokens.has(token);
      return !isNewer && matches(claims);
    });
    this.#reviewWatches();
  }

  /**
   * @param {string} token
   * @param {Claims} claims
   */
  #isRevoked(token, claims) {
    const payload = this.#issued.get(token) ?? parseJwtPart(token, 1);
    const filled = { ...fillMissing(claims, payload), iat: claims.iat };

    // The service may have replaced a claim of the payload.
    let original = { ...fillMissing(payload, claims), iat: claims.iat };
    if (this.#ownIssuer?.hasIssued(original) && !this.#issued.has(token)) original = this.#ownIssuer.adopt(original);
    return this.#revocations.some((covers) => covers(token, filled) || covers(token, original));
  }

  #reviewWatches() {
    for (const review of [...this.#watches]) review();
  }
}

module.exports = { FakeMesh };

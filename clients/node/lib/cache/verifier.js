'use strict';

const { performance } = require('../builtins.js');
const { digestOf } = require('../digest.js');
const { Refused } = require('../errors.js');
const { requireClaims } = require('../required-claims.js');
const { requireScopes } = require('../scopes.js');
const { Instant } = require('../stream/instant.js');
const { parseJwtPart } = require('../stream/names.js');

/** @import { Claims } from '../../types/index.js' */
/** @import { Policy } from '../arguments.js' */
/** @import { Failure } from '../calls/responses.js' */
/** @import { Counters } from '../reports/counters.js' */
/** @import { Reporter } from '../stream/reporter.js' */
/** @import { State } from '../stream/state.js' */
/** @import { Entry } from './entry.js' */
/** @import { Loader } from './loader.js' */
/** @import { Store } from './store.js' */

/** Decides between the cache, a node and the fallback. docs/design/protocol/followers.md has the rules. */
class Verifier {
  #store;
  #loader;
  #state;
  #counters;
  #reporter;

  /**
   * @param {Store} store
   * @param {Loader} loader
   * @param {State} state
   * @param {Counters} counters
   * @param {Reporter} reporter
   */
  constructor(store, loader, state, counters, reporter) {
    this.#store = store;
    this.#loader = loader;
    this.#state = state;
    this.#counters = counters;
    this.#reporter = reporter;
  }

  /**
   * Returns or throws at once on a hit.
   * @param {string} token
   * @param {Policy} policy
   * @returns {Claims | Promise<Claims>}
   */
  verify(token, policy) {
    if (this.#state.isClosed) throw new Refused('closed');
    const digest = digestOf(token);
    const entry = this.#store.get(digest, policy.maxAge);
    const now = new Instant();
    if (entry && entry.overdueTime(this.#state.tags, now) < 0) {
      const standing = this.#state.assess(entry);
      const blindTime = this.#state.blindTime(now);
      if (standing === 'revoked' || (standing === 'current' && blindTime < policy.maxBlindTime)) {
        this.#counters.hits += 1;
        this.#reporter.debug?.('cache hit');
        if (standing === 'revoked') throw new Refused('revoked');
        if (blindTime >= 0) this.#counters.stale += 1;
        return this.#accept(entry, policy);
      }
    }
    this.#counters.misses += 1;
    return this.#verifyAtNode(token, digest, policy, now);
  }

  /**
   * @param {string} token
   * @param {string} digest
   * @param {Policy} policy
   * @param {Instant} start
   */
  async #verifyAtNode(token, digest, policy, start) {
    const outcome = await this.#loader.load(token, digest, {
      maxAge: policy.maxAge,
      maxBlindTime: this.#state.blindTime(start) < policy.maxBlindTime ? policy.maxBlindTime : 0,
      canServeStale: this.#canServeStale(this.#store.get(digest, policy.maxAge), policy),
    });
    const duration = performance.now() - start.monotonic;
    this.#counters.missTime += duration;
    this.#reporter.debug?.(`cache miss, ${duration.toFixed(1)} ms`);
    if (this.#state.isClosed) throw new Refused('closed');
    if ('failure' in outcome) return this.#verifyWithoutNode(token, digest, policy, outcome);
    if ('reason' in outcome) throw new Refused(outcome.reason, outcome);
    if (this.#state.assess(outcome) === 'revoked') throw new Refused('revoked');
    if (outcome.isStale) this.#counters.stale += 1;
    return this.#accept(outcome, policy);
  }

  /**
   * @param {string} token
   * @param {string} digest
   * @param {Policy} policy
   * @param {Failure} failure
   */
  #verifyWithoutNode(token, digest, policy, { failure, cause, reasonCode }) {
    const latest = this.#store.latest(digest);
    if (latest && this.#state.assess(latest) === 'revoked') throw new Refused('revoked');
    const entry = this.#store.get(digest, policy.maxAge);
    if (failure === 'no_response' && entry && this.#canServeStale(entry, policy)) {
      this.#counters.stale += 1;
      return this.#accept(entry, policy);
    }
    // Only a JWT can be checked against the revocations. A fallback would answer a valid API key with 401.
    const allowsFallback = (failure === 'no_response' || failure === 'too_old') && parseJwtPart(token, 1) !== undefined;
    if (policy.fallback && allowsFallback) return policy.fallback(token);
    const isBlind = failure === 'no_response' && this.#state.blindTime() >= policy.maxBlindTime;
    throw new Refused(isBlind ? 'blind' : 'unavailable', { reasonCode, detail: cause });
  }

  /**
   * @param {Entry | undefined} entry
   * @param {Policy} policy
   */
  #canServeStale(entry, { maxAge, maxBlindTime }) {
    const { tags } = this.#state;
    if (!entry || maxAge !== undefined || entry.isDead(tags) || this.#state.assess(entry) !== 'current') return false;
    return Math.max(this.#state.blindTime(), entry.overdueTime(tags)) < maxBlindTime;
  }

  /**
   * @param {Entry} entry
   * @param {Policy} policy
   */
  #accept(entry, { scopes, requirements }) {
    const { claims, named } = entry;
    requireScopes(typeof claims.scope === 'string' ? claims.scope : undefined, scopes);
    requireClaims(requirements, claims, named);
    return claims;
  }
}

module.exports = { Verifier };

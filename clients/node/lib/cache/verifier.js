'use strict';

const { digestOf } = require('../digest.js');
const { Refused } = require('../errors.js');
const { requireScopes } = require('../scopes.js');
const { Instant } = require('../stream/instant.js');
const { parseJwtPart } = require('../stream/names.js');

/** @import { Claims } from '../../types/index.js' */
/** @import { Policy } from '../arguments.js' */
/** @import { Failure } from '../calls/responses.js' */
/** @import { State } from '../stream/state.js' */
/** @import { Entry } from './entry.js' */
/** @import { Loader } from './loader.js' */
/** @import { Store } from './store.js' */

/** Decides between the cache, a node and the fallback. docs/reference/follower-api.md has the rules. */
class Verifier {
  hits = 0;
  misses = 0;
  stale = 0;
  #store;
  #loader;
  #state;

  /**
   * @param {Store} store
   * @param {Loader} loader
   * @param {State} state
   */
  constructor(store, loader, state) {
    this.#store = store;
    this.#loader = loader;
    this.#state = state;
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
    if (entry && entry.deadline.elapsed(now) < 0) {
      const standing = this.#state.assess(entry);
      if (standing === 'revoked') {
        this.hits += 1;
        throw new Refused('revoked');
      }
      const blindTime = this.#state.blindTime(now);
      if (standing === 'current' && blindTime < policy.maxBlindTime) {
        this.hits += 1;
        if (blindTime >= 0) this.stale += 1;
        return accept(entry, policy);
      }
    }
    this.misses += 1;
    return this.#verifyAtNode(token, digest, policy);
  }

  /**
   * @param {string} token
   * @param {string} digest
   * @param {Policy} policy
   */
  async #verifyAtNode(token, digest, policy) {
    const outcome = await this.#loader.load(token, digest, {
      maxAge: policy.maxAge,
      maxBlindTime: this.#state.blindTime() < policy.maxBlindTime ? policy.maxBlindTime : 0,
      canServeStale: this.#canServeStale(this.#store.get(digest, policy.maxAge), policy),
    });
    if (this.#state.isClosed) throw new Refused('closed');
    if ('failure' in outcome) return this.#verifyWithoutNode(token, digest, policy, outcome);
    if ('reason' in outcome) throw new Refused(outcome.reason, { detail: outcome.detail });
    if (this.#state.assess(outcome) === 'revoked') throw new Refused('revoked');
    if (outcome.isStale) this.stale += 1;
    return accept(outcome, policy);
  }

  /**
   * @param {string} token
   * @param {string} digest
   * @param {Policy} policy
   * @param {Failure} failure
   */
  #verifyWithoutNode(token, digest, policy, { failure, cause }) {
    const latest = this.#store.latest(digest);
    if (latest && this.#state.assess(latest) === 'revoked') throw new Refused('revoked');
    const entry = this.#store.get(digest, policy.maxAge);
    if (failure === 'silent' && entry && this.#canServeStale(entry, policy)) {
      this.stale += 1;
      return accept(entry, policy);
    }
    // Only a JWT can be checked against the revocations. A fallback would answer a valid API key with 401.
    const allowsFallback = (failure === 'silent' || failure === 'old') && parseJwtPart(token, 1) !== undefined;
    if (policy.fallback && allowsFallback) return policy.fallback(token);
    const isBlind = failure === 'silent' && this.#state.blindTime() >= policy.maxBlindTime;
    throw new Refused(isBlind ? 'blind' : 'unavailable', { detail: cause });
  }

  /**
   * @param {Entry | undefined} entry
   * @param {Policy} policy
   */
  #canServeStale(entry, { maxAge, maxBlindTime }) {
    if (!entry || maxAge !== undefined || entry.isDead() || this.#state.assess(entry) !== 'current') return false;
    return Math.max(this.#state.blindTime(), entry.deadline.elapsed()) < maxBlindTime;
  }
}

/**
 * @param {Entry} entry
 * @param {Policy} policy
 */
function accept({ claims }, { scopes }) {
  requireScopes(typeof claims.scope === 'string' ? claims.scope : undefined, scopes);
  return claims;
}

module.exports = { Verifier };

'use strict';

const { Refused } = require('../errors.js');
const { Instant } = require('../stream/instant.js');
const { parseJwtPart } = require('../stream/names.js');

/** @import { Claims } from '../../types/index.js' */
/** @import { Entry } from '../cache/entry.js' */
/** @import { Outcome } from '../cache/loader.js' */
/** @import { Standing, State } from '../stream/state.js' */
/** @import { Revocable } from '../stream/table.js' */

// All times are in milliseconds.
const MIN_RETRY_DELAY = 1000;
const MAX_RETRY_DELAY = 30_000;
/** Timers do not notice a jump of the wall clock, and overflow after 25 days. */
const MAX_TIMER_DELAY = 60_000;
const EXPIRED = { reasonCode: 'expired', detail: 'it has expired' };

/** Decides when one watched token must be verified again, and when its streams end. */
class Watch {
  #state;
  #owner;
  /** @type {Revocable | undefined} */
  #revocable;
  /** @type {Standing | undefined} */
  #standing;
  /** @type {Claims | undefined} The payload of a JWT that no node has verified. It can only end the watch. */
  #payload;
  /** @type {Instant | undefined} */
  #expiry;
  /** @type {Instant | undefined} When to verify the token again. Undefined while that is under way. */
  #dueAt = new Instant();
  #retryDelay = MIN_RETRY_DELAY;
  /** @type {NodeJS.Timeout | undefined} */
  #timer;
  #isStopped = false;

  /**
   * @param {string} token
   * @param {State} state
   * @param {{ onDue(): void, onEnd(reason: Refused): void }} owner After `onDue`, the owner calls `update`.
   */
  constructor(token, state, owner) {
    this.token = token;
    this.#state = state;
    this.#owner = owner;
  }

  /** @param {Entry | undefined} entry What the cache knows of the token. */
  start(entry) {
    if (entry) this.#adopt(entry);
    this.#review();
  }

  /**
   * Starts a watch that calls no node.
   * @param {Claims} claims The result of the service's own function.
   */
  startLocally(claims) {
    this.#dueAt = undefined;
    this.#adoptPayload(claims);
    this.#review();
  }

  /** @param {Outcome} outcome */
  update(outcome) {
    if (this.#isStopped) return;
    if ('reason' in outcome) return this.#owner.onEnd(new Refused(outcome.reason, outcome));
    if ('claims' in outcome) this.#adopt(outcome);
    else if (!this.#revocable) this.#adoptPayload(parseJwtPart(this.token, 1));
    this.#standing = this.#assess();
    if ('claims' in outcome && outcome.isCacheable && this.#standing !== 'withdrawn') {
      this.#retryDelay = MIN_RETRY_DELAY;
    } else {
      this.#dueAt = new Instant().plus(this.#retryDelay);
      this.#retryDelay = Math.min(this.#retryDelay * 2, MAX_RETRY_DELAY);
    }
    this.#review();
  }

  onRevocations() {
    if (this.#assess() !== this.#standing) this.#review();
  }

  stop() {
    this.#isStopped = true;
    clearTimeout(this.#timer);
  }

  /** @param {Entry} entry */
  #adopt(entry) {
    this.#revocable = entry;
    this.#payload = undefined;
    this.#expiry = entry.expiry;
    this.#dueAt = new Instant().plus(-entry.overdueTime(this.#state.tags));
  }

  /**
   * A stream that the service's own function has admitted must also end on revocation and expiry.
   * @param {Claims | undefined} payload
   */
  #adoptPayload(payload) {
    this.#payload = payload;
    const exp = this.#payload?.exp;
    if (typeof exp === 'number') this.#expiry = new Instant().plus(exp * 1000 - Date.now());
  }

  #assess() {
    const standing = this.#revocable && this.#state.assess(this.#revocable);
    if (!this.#payload || standing === 'current' || standing === 'revoked') return standing;
    this.#revocable = this.#state.describe(this.token, this.#payload);
    return this.#revocable && this.#state.assess(this.#revocable);
  }

  #review() {
    if (this.#isStopped) return;
    const standing = this.#assess();
    const untilExpiry = -(this.#expiry?.elapsed() ?? -Infinity);
    if (standing === 'revoked') return this.#owner.onEnd(new Refused('revoked'));
    if (untilExpiry <= 0) return this.#owner.onEnd(new Refused('invalid', EXPIRED));

    const needsNewResult = standing !== 'current' && standing !== this.#standing;
    this.#standing = standing;
    if (this.#dueAt && (needsNewResult || this.#dueAt.elapsed() >= 0)) {
      this.#dueAt = undefined;
      this.#owner.onDue();
    }
    const delay = Math.min(untilExpiry, -(this.#dueAt?.elapsed() ?? -Infinity), MAX_TIMER_DELAY);
    clearTimeout(this.#timer);
    this.#timer = setTimeout(() => this.#review(), Math.max(Math.ceil(delay), 1)).unref();
  }
}

module.exports = { Watch };

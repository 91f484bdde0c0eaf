'use strict';

const { Refused } = require('../errors.js');
const { Instant } = require('../stream/instant.js');
const { parseJwtPart } = require('../stream/names.js');
const { timeLeft } = require('./expiry.js');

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

/**
 * Decides when one watched token must be verified again, and when its streams end. In the grace period after the token
 * has expired or the mesh was closed, no node can verify it, so only the revocations and tags decide.
 */
class Watch {
  #grace;
  #state;
  #owner;
  /** @type {Entry | undefined} */
  #entry;
  /** @type {Revocable | undefined} The names of the payload. */
  #described;
  /** @type {Standing | undefined} */
  #standing;
  /** @type {Claims | undefined} The payload of a JWT, for when no node can give its names. It can only end the watch. */
  #payload;
  /** @type {Instant | undefined} */
  #expiry;
  /** @type {Instant | undefined} When to verify the token again. Undefined while that is under way. */
  #dueAt = new Instant();
  #retryDelay = MIN_RETRY_DELAY;
  /** @type {NodeJS.Timeout | undefined} */
  #timer;
  #isInGrace = false;
  #isStopped = false;

  /**
   * @param {string} token
   * @param {number} grace
   * @param {State} state
   * @param {{ onDue(): void, onEnd(reason: Refused): void }} owner After `onDue`, the owner calls `update`.
   */
  constructor(token, grace, state, owner) {
    this.token = token;
    this.#grace = grace;
    this.#state = state;
    this.#owner = owner;
  }

  /**
   * @param {Entry | undefined} entry A node's result.
   * @param {Claims | undefined} claims Without an entry, they are the result of a fallback.
   */
  start(entry, claims) {
    if (entry) this.#adopt(entry);
    else this.#adoptPayload(claims);
    this.review();
  }

  /**
   * Starts a watch that calls no node.
   * @param {Claims} claims The result of the service's own function.
   */
  startLocally(claims) {
    this.#dueAt = undefined;
    this.#adoptPayload(claims);
    this.review();
  }

  /** @param {Outcome} outcome */
  update(outcome) {
    if (this.#isStopped) return;
    if ('reason' in outcome) {
      const hasGrace = outcome.reasonCode === 'expired' && this.#grace > 0;
      if (!hasGrace) return this.#owner.onEnd(new Refused(outcome.reason, outcome));
      if (this.#overtime() < 0) this.#expiry = new Instant();
    } else if ('claims' in outcome) this.#adopt(outcome);
    else if (!this.#entry && !this.#payload) this.#adoptPayload(parseJwtPart(this.token, 1));
    this.#standing = this.#assess();
    if ('claims' in outcome && outcome.isCacheable && this.#standing !== 'withdrawn') {
      this.#retryDelay = MIN_RETRY_DELAY;
    } else {
      this.#dueAt = new Instant().plus(this.#retryDelay);
      this.#retryDelay = Math.min(this.#retryDelay * 2, MAX_RETRY_DELAY);
    }
    this.review();
  }

  onRevocations() {
    if (this.#isInGrace || this.#assess() !== this.#standing) this.review();
  }

  stop() {
    this.#isStopped = true;
    clearTimeout(this.#timer);
  }

  /** @param {Entry} entry */
  #adopt(entry) {
    this.#entry = entry;
    this.#expiry = entry.expiry;
    this.#dueAt = new Instant().plus(-entry.overdueTime(this.#state.tags));
  }

  /**
   * A stream that the service's own function has admitted must also end on revocation and expiry.
   * @param {Claims | undefined} payload
   */
  #adoptPayload(payload) {
    this.#payload = payload;
    this.#expiry = payload && new Instant().plus(timeLeft(payload));
  }

  #assess() {
    if (!this.#entry) return this.#assessPayload();
    const standing = this.#state.assess(this.#entry);
    if (!this.#isInGrace || (standing !== 'outdated' && standing !== 'foreign')) return standing;
    this.#payload ??= parseJwtPart(this.token, 1);
    return this.#assessPayload() ?? standing;
  }

  #assessPayload() {
    const standing = this.#described && this.#state.assess(this.#described);
    if (!this.#payload || standing === 'current' || standing === 'revoked') return standing;
    this.#described = this.#state.describe(this.token, this.#payload);
    return this.#described && this.#state.assess(this.#described);
  }

  /** The milliseconds since the grace period began. Negative before that. */
  #overtime() {
    return Math.max(this.#expiry?.elapsed() ?? -Infinity, this.#state.closedAt?.elapsed() ?? -Infinity);
  }

  review() {
    if (this.#isStopped) return;
    const overtime = this.#overtime();
    this.#isInGrace = overtime >= 0;
    const standing = this.#assess();
    if (standing === 'revoked') return this.#owner.onEnd(new Refused('revoked'));
    if (this.#isInGrace) {
      const needsNode = standing === 'outdated' || (this.#entry && this.#state.tags?.isDelisted(this.#entry));
      if (overtime < this.#grace && !needsNode) return this.#reviewIn(this.#grace - overtime);
      return this.#owner.onEnd(this.#state.isClosed ? new Refused('closed') : new Refused('invalid', EXPIRED));
    }

    const needsNewResult = standing !== 'current' && standing !== this.#standing;
    this.#standing = standing;
    if (this.#dueAt && (needsNewResult || this.#dueAt.elapsed() >= 0)) {
      this.#dueAt = undefined;
      this.#owner.onDue();
    }
    this.#reviewIn(Math.min(-overtime, -(this.#dueAt?.elapsed() ?? -Infinity)));
  }

  /** @param {number} delay */
  #reviewIn(delay) {
    clearTimeout(this.#timer);
    this.#timer = setTimeout(() => this.review(), Math.min(Math.max(Math.ceil(delay), 1), MAX_TIMER_DELAY)).unref();
  }
}

module.exports = { Watch };

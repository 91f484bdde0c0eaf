'use strict';

const { performance } = require('../builtins.js');
const { Instant } = require('./instant.js');

// All times are in milliseconds.
/** The node of a call may learn of a change this much later than the node of the stream. */
const MAX_NODE_LAG = 3000;
/** For how long after the lease the list still extends the lifetime of entries. */
const GRACE_TIME = 30_000;

/** The tags that the stream lists. A tag stands for what a result rests on: rules, a key and the last `cache clear`. */
class Tags {
  trustedUntil = new Instant(-Infinity, -Infinity);
  /** When a tag last left the list, on the monotonic clock. */
  lastRemoval = -Infinity;
  /** @type {Map<string, number> | undefined} A result counts if its request was sent after the time of its tag. */
  #validFrom;

  get isCacheOff() {
    return this.#validFrom?.size === 0;
  }

  /** @param {string[]} tags */
  replace(tags) {
    const old = this.#validFrom;
    const current = new Set(tags);
    const hasRemoval = this.isCacheOff || [...(old?.keys() ?? [])].some((tag) => !current.has(tag));
    if (hasRemoval) this.lastRemoval = performance.now();
    this.#validFrom = new Map(tags.map((tag) => [tag, old?.get(tag) ?? this.lastRemoval]));
  }

  /** @param {Instant} lease A lease on a stream that has sent its tags. */
  confirm(lease) {
    this.trustedUntil = lease.plus(GRACE_TIME);
  }

  /** @param {string | undefined} tag */
  isListed(tag) {
    return tag !== undefined && this.#validFrom?.has(tag) === true;
  }

  /**
   * Whether the signing key of a result may have been removed. An empty list only turns the cache off.
   * @param {{ tag?: string, wasListed?: boolean }} result
   */
  isDelisted({ tag, wasListed = false }) {
    return wasListed && Boolean(this.#validFrom?.size) && !this.isListed(tag);
  }

  /** @param {{ tag?: string, sentAt?: number }} result Without `sentAt`, it is not from a node. */
  isWithdrawn({ tag, sentAt }) {
    if (sentAt === undefined) return false;
    const validFrom = tag === undefined ? undefined : this.#validFrom?.get(tag);
    return this.isCacheOff || sentAt <= (validFrom ?? this.lastRemoval + MAX_NODE_LAG);
  }
}

module.exports = { Tags };

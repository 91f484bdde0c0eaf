'use strict';

/** @import { Claims } from '../../types/index.js' */
/** @import { Response } from '../calls/endpoint.js' */

/** For how many milliseconds after its deadline an entry may be served while no node responds. */
const MAX_OVERDUE_TIME = 300_000;

/** A node's result for a valid token. It does not contain the token. */
class Entry {
  /** See `Revocable`. */
  checkedVersion = -1;

  /**
   * @param {Response} response
   * @param {readonly string[]} pointers The claim pointers of the request.
   * @param {number | undefined} maxAge The maximum age of the request.
   */
  constructor({ body, sentAt }, pointers, maxAge) {
    const ttl = Math.min(body.ttl_ms, body.expires_in_ms, maxAge ?? Infinity);
    /** @type {Claims} */
    this.claims = deepFreeze(body.claims);
    /** @type {string[]} */
    this.names = body.names;
    /** @type {string} */
    this.key = body.key;
    this.issuedAt = Math.floor(body.iat ?? 0);
    this.pointers = pointers;
    this.maxAge = maxAge;
    this.isCacheable = ttl > 0;
    this.isStale = body.stale === true;
    this.deadline = sentAt.plus(ttl);
    this.expiry = sentAt.plus(body.expires_in_ms);
  }

  /** Whether the entry is of no use any more, even during an outage. */
  isDead() {
    return this.expiry.elapsed() >= 0 || this.deadline.elapsed() >= (this.maxAge === undefined ? MAX_OVERDUE_TIME : 0);
  }
}

/**
 * @template T
 * @param {T} value
 */
function deepFreeze(value) {
  if (typeof value === 'object' && value !== null) Object.values(Object.freeze(value)).forEach(deepFreeze);
  return value;
}

module.exports = { Entry, deepFreeze };

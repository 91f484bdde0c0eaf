'use strict';

const { Instant } = require('../stream/instant.js');

/** @import { Claims } from '../../types/index.js' */
/** @import { Response } from '../calls/endpoint.js' */
/** @import { Tags } from '../stream/tags.js' */

/** For how many milliseconds after its deadline an entry may be served while no node responds. */
const MAX_OVERDUE_TIME = 300_000;
/** The memory of an entry beyond the length of its response. */
const OVERHEAD_BYTES = 700;

/** @type {WeakMap<Claims, Entry>} */
const BY_CLAIMS = new WeakMap();

/** A node's result for a valid token. It does not contain the token. */
class Entry {
  /** See `Revocable`. */
  checkedVersion = -1;
  isRevoked = false;
  wasListed = false;
  #sent;
  // These are milliseconds since the request.
  #ttl;
  #tagTtl;
  #lifetime;
  #leeway;

  /**
   * @param {Response} response
   * @param {readonly string[]} pointers The claim pointers of the request.
   * @param {number | undefined} maxAge The maximum age of the request.
   */
  constructor({ body, text, sentAt }, pointers, maxAge) {
    const maxTtl = Math.min(body.expires_in_ms, maxAge ?? Infinity);
    /** @type {Claims} */
    this.claims = deepFreeze(body.claims);
    /** @type {Record<string, unknown> | undefined} */
    this.named = body.named;
    /** @type {string | undefined} */
    this.tag = body.tag;
    /** @type {string[]} */
    this.names = body.names;
    /** @type {string} */
    this.key = body.key;
    this.issuedAt = Math.floor(body.iat ?? 0);
    this.pointers = pointers;
    this.maxAge = maxAge;
    this.isStale = body.stale === true;
    this.bytes = OVERHEAD_BYTES + text.length;
    this.#sent = sentAt;
    this.#ttl = Math.min(body.ttl_ms, maxTtl);
    this.#tagTtl = Math.min(body.tag_ttl_ms ?? 0, maxTtl);
    this.#lifetime = body.expires_in_ms;
    this.#leeway = body.leeway_ms ?? 0;
    BY_CLAIMS.set(this.claims, this);
  }

  /**
   * The result that these claims are from, even if the cache does not hold it.
   * @param {Claims} claims
   */
  static of(claims) {
    return BY_CLAIMS.get(claims);
  }

  get isCacheable() {
    return this.#ttl > 0;
  }

  get sentAt() {
    return this.#sent.monotonic;
  }

  /** When nodes stop accepting the token. */
  get expiry() {
    return this.#sent.plus(this.#lifetime + this.#leeway);
  }

  /**
   * The milliseconds since the deadline, which is later while the stream lists the tag. Negative before the deadline.
   * @param {Tags | undefined} tags
   */
  overdueTime(tags, now = new Instant()) {
    const age = this.#sent.elapsed(now);
    if (!tags?.isListed(this.tag)) return age - this.#ttl;
    return Math.min(age - this.#ttl, Math.max(age - this.#tagTtl, tags.trustedUntil.elapsed(now)));
  }

  /**
   * Whether the entry is of no use any more, even during an outage.
   * @param {Tags | undefined} tags
   */
  isDead(tags, now = new Instant()) {
    if (this.#sent.elapsed(now) >= this.#lifetime || tags?.isWithdrawn(this)) return true;
    return this.overdueTime(tags, now) >= (this.maxAge === undefined ? MAX_OVERDUE_TIME : 0);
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

'use strict';

const { digestOf } = require('../digest.js');
const { scopeNames } = require('./names.js');
const { Revocations } = require('./revocations.js');
const { Tags } = require('./tags.js');

/** @import { Claims, Reason } from '../../types/index.js' */
/** @import { IssuerRule } from './names.js' */

/**
 * A message of the stream. docs/design/protocol/followers.md describes the fields.
 * @typedef {object} Message
 * @property {string} [key]
 * @property {[pattern: string, extraClaims: [number, string][], ignoresSlash?: boolean, isOwn?: boolean][]} [issuers]
 * @property {number} [past]
 * @property {Mark[]} [marks]
 * @property {string[]} [claims]
 * @property {string[]} [withdrawn]
 * @property {[since: number, seconds: number][]} [lifetimes]
 * @property {string[]} [tags]
 * @property {number} [until]
 * @property {string} [cursor]
 */

/** @typedef {[name: string, notBefore: number | null, expires: number, condition?: string]} Mark */
/** @typedef {{ names: string[], version: number }} CacheEntry */

/**
 * What it takes to compare a token with the revocations.
 * @typedef {object} Revocable
 * @property {string[]} names
 * @property {number} issuedAt
 * @property {string} key The key of the names.
 * @property {readonly string[]} pointers The claim pointers that the names cover.
 * @property {string} [tag] The tag of a node's result.
 * @property {number} [sentAt] When the request for a node's result was sent, on the monotonic clock.
 * @property {boolean} [isRevoked] Stays set when the revocation is deleted.
 * @property {boolean} [wasListed] Whether the stream has ever listed the tag.
 * @property {number} checkedVersion The last version of the state in which the token was found to be "current".
 */

/** Accepted tokens are cached in two maps of this size. When the newer one is full, it replaces the older one. */
const CACHE_SIZE = 5000;
const CACHE_ENTRY_BYTES = 500;

/** The revocations of one cluster, by "scope name": the keyed hash of a revoked subject, session or other ID. */
class Table {
  tags = new Tags();
  /** @type {string | undefined} Tells a node which revocations this table already has. */
  cursor;
  /** @type {readonly string[]} JSON pointers to the claims by which tokens have been revoked. Never modified. */
  pointers = [];
  #secret;
  /** @type {IssuerRule[]} */
  #issuers = [];
  /** @type {[since: number, seconds: number][]} A token issued at or after `since` may live for `seconds`. */
  #lifetimes = [];
  /** By scope name, followed by the condition if there is one. */
  #revocations = new Revocations();
  /** @type {Map<string, string[]>} The keys of the revocations with a condition, by scope name. */
  #conditionalKeys = new Map();
  /** @type {Set<string>} The scope names of revoked signing keys that are no longer in the JWKS. */
  #withdrawnKeys = new Set();
  /** Revocations that expired up to this Unix time have been deleted. */
  #prunedUntil = 0;
  /** Increases with every change that can affect an accepted token. */
  #version = 0;
  /** @type {Map<string, CacheEntry>} */
  #newerCache = new Map();
  /** @type {Map<string, CacheEntry>} */
  #olderCache = new Map();

  /** @param {string} key The HMAC key from which the cluster derives scope names. */
  constructor(key) {
    this.key = key;
    this.#secret = Buffer.from(key, 'base64url');
  }

  /** The number of revocations. */
  get size() {
    return this.#revocations.size;
  }

  /** The approximate memory of the revocations. */
  get revocationBytes() {
    return this.#revocations.bytes;
  }

  /** The approximate memory of the tokens that the service has verified itself. */
  get cacheBytes() {
    return (this.#newerCache.size + this.#olderCache.size) * CACHE_ENTRY_BYTES;
  }

  /** Whether a message with this `past` can delete revocations. Each new stream repeats the last one. */
  isPrunedBy(past = 0) {
    return past > this.#prunedUntil;
  }

  /** @param {Message} message Its `marks` are revocations. */
  apply({ issuers, past, claims, marks, withdrawn, lifetimes, tags, cursor }) {
    if (marks || withdrawn || lifetimes) this.#version += 1;
    if (issuers || claims) {
      // The cached scope names depend on the issuers and the claims.
      this.#newerCache.clear();
      this.#olderCache.clear();
    }

    if (issuers) {
      this.#issuers = issuers.map(([pattern, extraClaims, ignoresSlash = false, isOwn = false]) => {
        return { pattern: new RegExp(`^(?:${pattern})$`), extraClaims, ignoresSlash, isOwn };
      });
    }

    if (past && this.isPrunedBy(past)) this.#prune(past);
    if (claims) this.pointers = [...new Set([...this.pointers, ...claims])];
    for (const mark of marks ?? []) this.#add(mark);

    if (withdrawn) this.#withdrawnKeys = new Set(withdrawn);
    if (lifetimes) this.#lifetimes = lifetimes;
    if (tags) this.tags.replace(tags);
    if (cursor) this.cursor = cursor;
  }

  /**
   * Why a verified token must be rejected, or `undefined` if it is acceptable.
   * @param {string} token
   * @param {Claims} claims
   * @returns {Reason | undefined}
   */
  judge(token, claims) {
    const digest = digestOf(token);
    const cached = this.#newerCache.get(digest) ?? this.#olderCache.get(digest);
    // The service's function may report a token that it once accepted with a result such as `{ active: false }`.
    if (cached?.version === this.#version && claims.iss) return undefined;

    const { iss, iat, exp } = claims;
    const rule = this.ruleFor(iss);
    if (!rule) return 'issuer';
    const names = cached?.names ?? scopeNames(this.#secret, rule, this.pointers, token, claims);
    if (!names) return 'invalid';

    const [issuedAt, expiresAt] = [toSeconds(iat), toSeconds(exp)];
    const [, maxLifetime = 0] = this.#lifetimes.findLast(([since]) => since <= Math.max(issuedAt ?? 0, 0)) ?? [];
    const start = issuedAt ?? Math.floor(Date.now() / 1000);
    if (expiresAt === undefined || expiresAt - start > maxLifetime) return 'lifetime';
    if (this.isRevoked(names, issuedAt ?? 0)) return 'revoked';

    if (this.#newerCache.size >= CACHE_SIZE) [this.#olderCache, this.#newerCache] = [this.#newerCache, new Map()];
    this.#newerCache.set(digest, { names, version: this.#version });
    return undefined;
  }

  /**
   * @param {string} token
   * @param {Claims} claims
   * @returns {Revocable | undefined} `undefined` unless the token is a JWT of a known issuer.
   */
  describe(token, claims) {
    const { key, pointers } = this;
    const rule = this.ruleFor(claims.iss);
    const names = rule && scopeNames(this.#secret, rule, pointers, token, claims);
    return names && { names, issuedAt: toSeconds(claims.iat) ?? 0, key, pointers, checkedVersion: -1 };
  }

  /**
   * @param {string[]} names
   * @param {number} issuedAt
   */
  isRevoked(names, issuedAt) {
    for (const name of names) {
      if (this.#withdrawnKeys.has(name)) return true;
      if (this.#revocations.covers(name, issuedAt)) return true;
      for (const key of this.#conditionalKeys.get(name) ?? []) {
        // "+NAME" requires the token to have that scope name, and "-NAME" exempts a token that has it.
        const isMet = names.includes(key.slice(name.length + 1)) === (key[name.length] === '+');
        if (isMet && this.#revocations.covers(key, issuedAt)) return true;
      }
    }
    return false;
  }

  /** @param {unknown} issuer */
  ruleFor(issuer) {
    return this.#issuers.find(({ pattern }) => typeof issuer === 'string' && pattern.test(issuer));
  }

  /** @param {Mark} mark */
  #add([name, notBefore, expires, condition]) {
    const key = condition ? [name, condition].join('') : name;
    if (this.#revocations.add(key, notBefore ?? Infinity, expires) && condition) {
      this.#conditionalKeys.set(name, this.#conditionalKeys.get(name)?.concat(key) ?? [key]);
    }
  }

  /** @param {number} past Revocations that expired up to this Unix time are deleted. */
  #prune(past) {
    this.#prunedUntil = past;
    this.#revocations.prune(past);
    for (const [name, keys] of this.#conditionalKeys) {
      const left = keys.filter((key) => this.#revocations.has(key));
      if (left.length === 0) this.#conditionalKeys.delete(name);
      else if (left.length < keys.length) this.#conditionalKeys.set(name, left);
    }
  }
}

/** @param {unknown} time */
function toSeconds(time) {
  return typeof time === 'number' && Number.isFinite(time) ? Math.floor(time) : undefined;
}

module.exports = { Table };

'use strict';

/** @import { Entry } from './entry.js' */

/** A token has one entry for each maximum age with which it was verified. */
const MAX_ENTRIES_PER_TOKEN = 8;

/** The entries of a bounded number of tokens. Eviction gives a token that was used a second chance. */
class Store {
  /** @type {Map<string, { entries: Entry[], wasUsed: boolean }>} By the token's digest, oldest first. */
  #tokens = new Map();
  #capacity;

  /** @param {number} capacity */
  constructor(capacity) {
    this.#capacity = capacity;
  }

  get size() {
    return this.#tokens.size;
  }

  /**
   * @param {string} digest
   * @param {number | undefined} maxAge
   */
  get(digest, maxAge) {
    const token = this.#tokens.get(digest);
    if (!token) return undefined;
    token.wasUsed = true;
    for (const entry of token.entries) {
      if (entry.maxAge === maxAge) return entry;
    }
    return undefined;
  }

  /**
   * The entry that was stored last, with any maximum age.
   * @param {string} digest
   */
  latest(digest) {
    return this.#tokens.get(digest)?.entries[0];
  }

  /**
   * @param {string} digest
   * @param {Entry} entry
   */
  set(digest, entry) {
    const token = this.#tokens.get(digest);
    if (token) {
      const others = token.entries.filter(({ maxAge }) => maxAge !== entry.maxAge);
      token.entries = [entry, ...others].slice(0, MAX_ENTRIES_PER_TOKEN);
    } else {
      if (this.#tokens.size >= this.#capacity) this.#evict();
      this.#tokens.set(digest, { entries: [entry], wasUsed: false });
    }
  }

  /** @param {string} digest */
  delete(digest) {
    this.#tokens.delete(digest);
  }

  deleteDead() {
    for (const [digest, { entries }] of this.#tokens) {
      if (entries.every((entry) => entry.isDead())) this.#tokens.delete(digest);
    }
  }

  #evict() {
    // The loop also visits the tokens that it moves to the end.
    for (const [digest, token] of this.#tokens) {
      this.#tokens.delete(digest);
      if (!token.wasUsed) return;
      token.wasUsed = false;
      this.#tokens.set(digest, token);
    }
  }
}

module.exports = { Store };

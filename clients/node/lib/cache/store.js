'use strict';

/** @import { Entry } from './entry.js' */
/** @typedef {{ entries: Entry[], wasUsed: boolean }} Token */

/** A token has one entry for each maximum age with which it was verified. */
const MAX_ENTRIES_PER_TOKEN = 8;
/** A sweep lets requests run after this many tokens. */
const SWEEP_SLICE = 2000;

/** The entries of a bounded number of tokens. Eviction gives a token that was used a second chance. */
class Store {
  /** @type {Map<string, Token>} By the token's digest, oldest first. */
  #tokens = new Map();
  #bytes = 0;
  #capacity;
  /** @type {Iterator<[string, Token]> | undefined} Kept because a new iterator would pass all deleted slots again. */
  #oldest;
  #isSweeping = false;

  /** @param {number} capacity */
  constructor(capacity) {
    this.#capacity = capacity;
  }

  get size() {
    return this.#tokens.size;
  }

  /** The approximate memory of all entries. */
  get bytes() {
    return this.#bytes;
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
      this.#bytes -= bytesOf(token);
      token.entries = [entry, ...others].slice(0, MAX_ENTRIES_PER_TOKEN);
      this.#bytes += bytesOf(token);
    } else {
      if (this.#tokens.size >= this.#capacity) this.#evict();
      this.#tokens.set(digest, { entries: [entry], wasUsed: false });
      this.#bytes += entry.bytes;
    }
  }

  /** @param {string} digest */
  delete(digest) {
    this.#bytes -= bytesOf(this.#tokens.get(digest));
    this.#tokens.delete(digest);
  }

  *entries() {
    for (const { entries } of this.#tokens.values()) yield* entries;
  }

  clear() {
    this.#tokens.clear();
    this.#bytes = 0;
  }

  /** @param {(entry: Entry) => boolean} isDead */
  async sweep(isDead) {
    // An iterator that does not advance keeps every earlier hash table of its map in memory.
    this.#oldest = undefined;
    if (this.#isSweeping) return;
    this.#isSweeping = true;
    let left = this.#tokens.size;
    for (const [digest, { entries }] of this.#tokens) {
      if (entries.every(isDead)) this.delete(digest);
      if (--left === 0) break;
      if (left % SWEEP_SLICE === 0) await new Promise((resolve) => setTimeout(resolve, 1).unref());
    }
    this.#isSweeping = false;
  }

  #evict() {
    this.#oldest ??= this.#tokens.entries();
    // Every token is ahead of the iterator, including those that the loop moves to the end.
    for (;;) {
      const [digest, token] = this.#oldest.next().value;
      if (!token.wasUsed) return this.delete(digest);
      this.#tokens.delete(digest);
      token.wasUsed = false;
      this.#tokens.set(digest, token);
    }
  }
}

/** @param {Token | undefined} token */
function bytesOf(token) {
  return token?.entries.reduce((sum, { bytes }) => sum + bytes, 0) ?? 0;
}

module.exports = { Store };

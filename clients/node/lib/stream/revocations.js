'use strict';

/** Stands for every Unix time from the year 2106 on, and for no limit. */
const FOREVER = 2 ** 32 - 1;
const MIN_CAPACITY = 64;
/** A key, its slot in the map, and its times. */
const BYTES_PER_REVOCATION = 90;

/** Revocations by a string. Their times are in a typed array, because an object for each would double the memory. */
class Revocations {
  /** @type {Map<string, number>} The offset in `#times`, in ascending order. */
  #offsets = new Map();
  /** Pairs of `notBefore` and `expires`. */
  #times = new Uint32Array(MIN_CAPACITY);

  get size() {
    return this.#offsets.size;
  }

  get bytes() {
    return this.size * BYTES_PER_REVOCATION;
  }

  /**
   * Merges with the revocation of the same key, and returns whether there was none.
   * @param {string} key
   * @param {number} notBefore
   * @param {number} expires
   */
  add(key, notBefore, expires) {
    const end = this.size * 2;
    const offset = this.#offsets.get(key) ?? end;
    if (offset === this.#times.length) this.#resize();
    this.#offsets.set(key, offset);
    const times = this.#times;
    times[offset] = Math.max(times[offset], Math.min(notBefore, FOREVER));
    times[offset + 1] = Math.max(times[offset + 1], Math.min(Math.ceil(expires), FOREVER));
    return offset === end;
  }

  /** @param {string} key */
  has(key) {
    return this.#offsets.has(key);
  }

  /**
   * @param {string} key
   * @param {number} issuedAt
   */
  covers(key, issuedAt) {
    const offset = this.#offsets.get(key);
    return offset !== undefined && Math.min(issuedAt, FOREVER) <= this.#times[offset];
  }

  /** @param {number} past Revocations that expired up to this Unix time are deleted. */
  prune(past) {
    const times = this.#times;
    const sizeBefore = this.size;
    let end = 0;
    for (const [key, offset] of this.#offsets) {
      if (times[offset + 1] <= past) {
        this.#offsets.delete(key);
        continue;
      }
      if (offset !== end) this.#offsets.set(key, end);
      times[end++] = times[offset];
      times[end++] = times[offset + 1];
    }
    if (this.size < sizeBefore) this.#resize();
  }

  /** Leaves room for half as many again, filled with zeros. */
  #resize() {
    const used = this.#times.subarray(0, this.size * 2);
    this.#times = new Uint32Array(Math.max(Math.ceil(this.size * 1.5) * 2, MIN_CAPACITY));
    this.#times.set(used);
  }
}

module.exports = { Revocations };

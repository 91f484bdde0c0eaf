'use strict';

const { Refused } = require('../errors.js');

/** Includes "other". */
const MAX_REJECTION_CODES = 32;

/** What a mesh has done since it was created. `Status` in `types/index.d.ts` documents the fields. */
class Counters {
  hits = 0;
  misses = 0;
  stale = 0;
  missTime = 0;
  /** @type {Map<string, number>} */
  #rejections = new Map();

  /**
   * Counts an error if it is the rejection of a token, and returns it.
   * @param {unknown} error
   */
  count(error) {
    if (error instanceof Refused && error.reason !== 'missing') {
      const counts = this.#rejections;
      const code = counts.has(error.reasonCode) || counts.size < MAX_REJECTION_CODES - 1 ? error.reasonCode : 'other';
      counts.set(code, (counts.get(code) ?? 0) + 1);
    }
    return error;
  }

  snapshot() {
    const { hits, misses, stale, missTime } = this;
    return { hits, misses, stale, missTime: Math.floor(missTime), rejections: Object.fromEntries(this.#rejections) };
  }
}

module.exports = { Counters };

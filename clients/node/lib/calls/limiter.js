'use strict';

/** Limits the number of calls that run at the same time, and the number that wait for their turn. */
class Limiter {
  #free;
  #maxWaiting;
  /** @type {Set<() => void>} */
  #urgent = new Set();
  /** @type {Set<() => void>} */
  #ordinary = new Set();

  /**
   * @param {number} maxRunning
   * @param {number} maxWaiting Applies to urgent and to ordinary calls separately.
   */
  constructor(maxRunning, maxWaiting) {
    this.#free = maxRunning;
    this.#maxWaiting = maxWaiting;
  }

  /**
   * After "acquired", the caller must call `release`.
   * @param {number} timeout In milliseconds.
   * @param {boolean} isUrgent
   * @returns {Promise<'acquired' | 'full' | 'timeout'>}
   */
  async acquire(timeout, isUrgent = false) {
    if (this.#free > 0) {
      this.#free -= 1;
      return 'acquired';
    }
    const queue = isUrgent ? this.#urgent : this.#ordinary;
    if (queue.size >= this.#maxWaiting) return 'full';
    return new Promise((resolve) => {
      /** @param {'acquired' | 'timeout'} result */
      const leave = (result = 'acquired') => {
        clearTimeout(timer);
        queue.delete(leave);
        resolve(result);
      };
      const timer = setTimeout(leave, timeout, 'timeout').unref();
      queue.add(leave);
    });
  }

  release() {
    const [next] = this.#urgent.size > 0 ? this.#urgent : this.#ordinary;
    if (next) next();
    else this.#free += 1;
  }
}

module.exports = { Limiter };

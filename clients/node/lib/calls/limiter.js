'use strict';

/** Limits the number of calls that run at the same time, and the number that wait for their turn. */
class Limiter {
  #running = 0;
  #maxRunning;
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
    this.#maxRunning = maxRunning;
    this.#maxWaiting = maxWaiting;
  }

  get isIdle() {
    return this.#running === 0;
  }

  /** Like `acquire`, without waiting. */
  tryAcquire() {
    if (this.#running >= this.#maxRunning) return false;
    this.#running += 1;
    return true;
  }

  /**
   * After `true`, the caller must call `release`.
   * @param {number} timeout In milliseconds.
   * @param {boolean} isUrgent
   * @returns {Promise<boolean>}
   */
  async acquire(timeout, isUrgent = false) {
    if (this.tryAcquire()) return true;
    const queue = isUrgent ? this.#urgent : this.#ordinary;
    if (queue.size >= this.#maxWaiting) return false;
    return new Promise((resolve) => {
      const leave = (isAcquired = true) => {
        clearTimeout(timer);
        queue.delete(leave);
        resolve(isAcquired);
      };
      const timer = setTimeout(leave, timeout, false);
      queue.add(leave);
    });
  }

  release() {
    const queue = this.#urgent.size > 0 ? this.#urgent : this.#ordinary;
    if (queue.size > 0) queue.values().next().value?.();
    else this.#running -= 1;
  }
}

module.exports = { Limiter };

'use strict';

/** The tokens that the service watches itself, apart from the middleware. */
class OwnWatches {
  /** @type {Map<string, number>} */
  #counts = new Map();

  /**
   * @param {string} token
   * @param {AbortSignal} signal
   */
  add(token, signal) {
    this.#count(token, 1);
    // The middleware's watch may end just after this one.
    signal.addEventListener('abort', () => setImmediate(() => this.#count(token, -1)), { once: true });
    return signal;
  }

  /** @param {string} token */
  has = (token) => this.#counts.has(token);

  /**
   * @param {string} token
   * @param {number} change
   */
  #count(token, change) {
    const count = (this.#counts.get(token) ?? 0) + change;
    if (count > 0) this.#counts.set(token, count);
    else this.#counts.delete(token);
  }
}

module.exports = { OwnWatches };

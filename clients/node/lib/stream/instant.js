'use strict';

const { performance } = require('../builtins.js');

/** A time on two clocks, because the monotonic clock can stop while a machine sleeps, and the wall clock can jump. */
class Instant {
  /**
   * @param {number} monotonic
   * @param {number} wall
   */
  constructor(monotonic = performance.now(), wall = Date.now()) {
    this.monotonic = monotonic;
    this.wall = wall;
  }

  /** @param {number} milliseconds */
  plus(milliseconds) {
    return new Instant(this.monotonic + milliseconds, this.wall + milliseconds);
  }

  /**
   * The milliseconds since this instant, on the clock that shows more. Negative if it is in the future on both.
   * @param {Instant} now
   */
  elapsed(now = new Instant()) {
    return Math.max(now.monotonic - this.monotonic, now.wall - this.wall);
  }
}

module.exports = { Instant };

'use strict';

/** @import { Status } from '../types/index.js' */
/** @typedef {'hits' | 'misses' | 'stale' | 'cached'} Counter */

/**
 * The counters are not enumerable, because programs compare the other fields as a whole. JSON includes them.
 * @param {Omit<Status, Counter>} health
 * @param {Pick<Status, Counter>} counters
 */
function createStatus(health, counters) {
  const status = { ...health };
  for (const [name, value] of Object.entries({ ...counters, toJSON: () => ({ ...status, ...counters }) })) {
    Object.defineProperty(status, name, { value });
  }
  return /** @type {Status} */ (status);
}

module.exports = { createStatus };

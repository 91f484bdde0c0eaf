'use strict';

/** The default leeway of a node, in seconds. That of the service's own function is unknown. */
const LEEWAY = 30;

/**
 * The milliseconds until a token expires that no node has verified.
 * @param {import('../../types/index.js').Claims} claims
 */
function timeLeft({ exp }, leeway = LEEWAY) {
  return typeof exp === 'number' ? (exp + leeway) * 1000 - Date.now() : Infinity;
}

module.exports = { timeLeft };

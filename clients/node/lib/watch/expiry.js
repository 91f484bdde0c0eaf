'use strict';

/** The default leeway of a node, in milliseconds. That of the service's own function is unknown. */
const LEEWAY = 30_000;

/**
 * The milliseconds until a token expires that no node has verified.
 * @param {import('../../types/index.js').Claims} claims
 */
function timeLeft({ exp }, leeway = LEEWAY) {
  return typeof exp === 'number' ? exp * 1000 + leeway - Date.now() : Infinity;
}

module.exports = { LEEWAY, timeLeft };

'use strict';

const { Refused, invalidArgument } = require('./errors.js');

/** @import { Claims } from '../types/index.js' */

/**
 * A promise is recognized by `then`, because libraries such as bluebird and zone.js replace the global `Promise`.
 * @param {any} value
 * @returns {value is Claims}
 */
function isClaims(value) {
  if (typeof value !== 'object' || value === null) return false;
  return typeof value.then !== 'function' && !Array.isArray(value) && !(value instanceof Error);
}

/** @param {unknown} value */
function parseClaims(value) {
  if (isClaims(value)) return value;
  throw invalidArgument('the claims must be an object: the payload of the verified token');
}

/**
 * A bound token (RFC 7800) needs a proof of possession, which the package never sees.
 * @param {Claims} claims
 */
function rejectBound({ cnf }) {
  if (cnf !== undefined && cnf !== null)
    throw new Refused('invalid', { detail: 'it is bound to a key or certificate' });
}

module.exports = { isClaims, parseClaims, rejectBound };

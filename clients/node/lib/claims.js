'use strict';

const { Refused, invalidArgument } = require('./errors.js');

/** @import { Claims } from '../types/index.js' */

/** The largest `leeway` of a node, in seconds. */
const MAX_CLOCK_SKEW = 300;
const POSTDATED = 'iat is over 5 minutes in the future: it must be a Unix time in seconds';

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

/**
 * A sign-out covers only the tokens that were issued before it, so it would miss this one.
 * @param {Claims} claims
 */
function isPostdated({ iat }) {
  return typeof iat === 'number' && iat > Date.now() / 1000 + MAX_CLOCK_SKEW;
}

module.exports = { POSTDATED, isClaims, isPostdated, parseClaims, rejectBound };

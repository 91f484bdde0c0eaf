'use strict';

// Interprets the responses of a node. docs/reference/follower-api.md specifies them.

const { isClaims } = require('../claims.js');
const { printable } = require('../errors.js');

/** @import { Response } from './endpoint.js' */

/**
 * Why a call has no result.
 * @typedef {object} Failure
 * @property {'silent' | 'old' | 'undecided' | 'refused' | 'busy' | 'closed'} failure
 * @property {string} cause
 * @property {boolean} [isFinal] Whether another node would respond in the same way.
 */

/**
 * @param {Response} response Any response but a well-formed result.
 * @returns {Failure}
 */
function toFailure({ status, body }) {
  const description = typeof body?.error_description === 'string' ? printable(body.error_description) : undefined;
  const cause = description ? `status ${status} (${description})` : `status ${status}`;
  if (status === 200) return { failure: 'silent', cause: 'the response is not from authmesh' };
  if (status === 400) return { failure: 'refused', cause, isFinal: true };
  if (status === 401) {
    return { failure: 'refused', cause: `${cause}: check the secret, and that server.followers lists the client` };
  }
  if (status === 403 || (status === 404 && description)) return { failure: 'refused', cause };
  if (status === 404) return { failure: 'old', cause: `${cause}: upgrade the node, or check the address and proxy` };
  if (status === 503 && body?.reason) return { failure: 'undecided', cause, isFinal: body.reason === 'could_not_ask' };
  return { failure: 'silent', cause };
}

/** @param {any} body */
function isVerifyResult(body) {
  if (body?.active !== true) return body?.active === false && typeof body.reason === 'string';
  const hasTimes = [body.ttl_ms, body.expires_in_ms, body.iat ?? 0].every(Number.isFinite);
  // No revocation could cover a token without names.
  const hasNames = Array.isArray(body.names) && body.names.length > 0;
  return isClaims(body.claims) && hasTimes && hasNames && typeof body.key === 'string';
}

/** @param {any} body */
function isSignOutResult(body) {
  const hasReceipt = typeof body?.receipt?.state === 'string' && Array.isArray(body.receipt.effects);
  return hasReceipt && typeof body.key === 'string' && Array.isArray(body.marks) && body.marks.every(Array.isArray);
}

module.exports = { isSignOutResult, isVerifyResult, toFailure };

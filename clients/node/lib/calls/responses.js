'use strict';

// Interprets the responses of a node. docs/design/protocol/followers.md specifies them.

const { isClaims } = require('../claims.js');
const { printable } = require('../errors.js');

/** @import { Outcome } from './decide.js' */
/** @import { Response } from './endpoint.js' */

/**
 * Why a call has no result.
 * @typedef {{ failure: Outcome | 'busy' | 'closed', cause: string, reasonCode?: string }} Failure
 */

const MAX_PLAIN_TEXT_LENGTH = 300;

/** @param {string} text */
function parseObject(text) {
  try {
    const value = JSON.parse(text);
    return isClaims(value) ? /** @type {any} */ (value) : null;
  } catch {
    return null;
  }
}

/**
 * The node's own explanation in the body of an error. The error page of a proxy is none.
 * @param {string} text
 */
function explanationIn(text) {
  const body = parseObject(text);
  // The listener's own errors are problem details (RFC 9457).
  const description = body?.error_description ?? body?.detail;
  if (typeof description === 'string') return printable(description);
  return text.length <= MAX_PLAIN_TEXT_LENGTH && /^\s*\w/.test(text) ? printable(text.trim()) : undefined;
}

/**
 * @param {Response} response Any response but a well-formed result.
 * @param {Outcome} outcome
 */
function explain({ status, text }, outcome) {
  if (status === 0) return text;
  if (status === 200) return 'the response is not from authmesh';
  const explanation = explanationIn(text);
  const cause = explanation ? `status ${status} (${explanation})` : `status ${status}`;
  return outcome === 'too_old' ? `${cause}: check the proxy, and that the address has no path` : cause;
}

/** @param {any} body */
function isVerifyResult(body) {
  if (body?.active !== true) return body?.active === false && typeof body.reason === 'string';
  const times = [body.ttl_ms, body.expires_in_ms, body.leeway_ms ?? 0, body.iat ?? 0, body.tag_ttl_ms ?? 0];
  const hasTimes = times.every(Number.isFinite);
  // No revocation could cover a token without names.
  const hasNames = Array.isArray(body.names) && body.names.length > 0;
  return isClaims(body.claims) && isClaims(body.named ?? {}) && hasTimes && hasNames && typeof body.key === 'string';
}

/** @param {any} body */
function isSignOutResult(body) {
  const hasReceipt = typeof body?.receipt?.state === 'string' && Array.isArray(body.receipt.effects);
  return hasReceipt && typeof body.key === 'string' && Array.isArray(body.marks) && body.marks.every(Array.isArray);
}

module.exports = { explain, explanationIn, isSignOutResult, isVerifyResult, parseObject };

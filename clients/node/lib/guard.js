'use strict';

// Authenticates a request for the Express and Fastify adapters: verifies its token, and checks for a revocation.

const { parseBearer, parseWhenBlind, rejectUnknownOptions } = require('./arguments.js');
const { DESCRIPTIONS, Refused, invalidArgument } = require('./errors.js');

/** @import { Claims, GuardOptions, Mesh } from '../types/index.js' */
/** @typedef {{ status: number, headers: Record<string, string>, body: string }} Rejection */

/** The error codes of the `jose` library for a failed JWKS fetch. The generic one covers statuses such as 500. */
const JOSE_OUTAGES = new Set(['ERR_JWKS_TIMEOUT', 'ERR_JWKS_INVALID', 'ERR_JOSE_GENERIC']);
const MAX_CAUSE_DEPTH = 8;

/**
 * Returns a function that takes an `Authorization` header, and resolves to the claims or to the response to send.
 * @param {Mesh} mesh
 * @param {GuardOptions} options
 * @returns {(header: string | undefined) => Promise<{ claims: Claims } | { rejection: Rejection }>}
 */
function createGuard(mesh, options) {
  if (typeof mesh?.check !== 'function') throw invalidArgument('the first argument must be the result of follow');
  rejectUnknownOptions(options, ['verify', 'whenBlind']);
  const { verify, whenBlind } = options;
  if (typeof verify !== 'function') throw invalidArgument('verify must be a function that returns the claims');
  if (whenBlind !== undefined) parseWhenBlind(whenBlind);
  return async (header) => {
    const token = parseBearer(header ?? '');
    if (!token) return { rejection: toRejection(new Refused('missing')) };
    try {
      const claims = await verifyToken(verify, token);
      mesh.check(token, claims, whenBlind);
      return { claims: /** @type {Claims} */ (claims) };
    } catch (error) {
      if (error instanceof Refused) return { rejection: toRejection(error) };
      throw error;
    }
  };
}

/**
 * @param {GuardOptions['verify']} verify
 * @param {string} token
 */
async function verifyToken(verify, token) {
  try {
    return await verify(token);
  } catch (error) {
    // No token can cause a ReferenceError. It is a bug, which a 401 would hide.
    if (error instanceof Refused || error instanceof ReferenceError) throw error;
    throw new Refused(isOutage(error) ? 'unavailable' : 'invalid', { cause: error });
  }
}

/**
 * Whether verification failed because of the network. A 401 would make clients discard a valid token.
 * @param {any} error
 */
function isOutage(error, depth = 0) {
  if (!error || depth > MAX_CAUSE_DEPTH) return false;
  const isNetworkError = error.syscall || error.code === 'ECONNRESET' || error.message === 'fetch failed';
  if (isNetworkError || error.name === 'TimeoutError' || JOSE_OUTAGES.has(error.code)) return true;
  // An AggregateError has one error for each IP address of the host.
  return isOutage(error.cause ?? error.errors?.[0], depth + 1);
}

/**
 * @param {Refused} error
 * @returns {Rejection}
 */
function toRejection({ reason, status, headers }) {
  const body = JSON.stringify({ error: reason, error_description: DESCRIPTIONS[reason] });
  return { status, headers: { ...headers, 'Content-Type': 'application/json' }, body };
}

module.exports = { createGuard };

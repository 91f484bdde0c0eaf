'use strict';

// Verifies a token with the service's own function, which is the option `verify` or `fallback`.

const { rejectBound } = require('./claims.js');
const { Refused, printable } = require('./errors.js');
const { requireClaims } = require('./required-claims.js');
const { requireScopes, scopeClaimOf } = require('./scopes.js');

/** @import { Claims, Mesh, Verify, WhenBlind } from '../types/index.js' */
/** @import { Requirement } from './required-claims.js' */
/** @import { Reporter } from './stream/reporter.js' */

/** The error codes of the `jose` library for a failed JWKS fetch. The generic one covers statuses such as 500. */
const JOSE_OUTAGES = new Set(['ERR_JWKS_TIMEOUT', 'ERR_JWKS_INVALID', 'ERR_JOSE_GENERIC']);
const JOSE_VERDICT = /^ERR_(JWT_|JWS_|JOSE_ALG_NOT_ALLOWED$|JWKS_NO_MATCHING_KEY$)/;
const JSONWEBTOKEN_VERDICTS = new Set(['JsonWebTokenError', 'TokenExpiredError', 'NotBeforeError']);
const MAX_CAUSE_DEPTH = 8;
/** Shorter parts of a token are no secret, and removing them would garble a message. */
const MIN_SECRET_LENGTH = 8;

/**
 * Returns a function that verifies a token, and checks its revocations, scopes and claims.
 * @param {Mesh['check']} check
 * @param {Verify} verify
 * @param {{ whenBlind?: WhenBlind, scopes: string[], requirements?: Requirement[], reporter?: Reporter,
 *   isFallback?: boolean }} options
 * @returns {(token: string) => Promise<Claims>}
 */
function createLocalVerifier(check, verify, { whenBlind, scopes, requirements = [], reporter, isFallback }) {
  return async (token) => {
    let claims;
    try {
      claims = /** @type {Claims} */ (await verify(token));
    } catch (error) {
      if (error instanceof Refused) throw error;
      if (!isVerdict(error)) {
        const topic = `own ${error instanceof Error ? error.name : typeof error}`;
        reporter?.warnRarely(topic, `the service's own function failed to verify a token: ${describe(error, token)}`);
      }
      // No token can cause a ReferenceError. It is a bug, which a 401 would hide.
      if (error instanceof ReferenceError) throw error;
      // A fallback runs only during an outage, so its first error may come long after the deployment.
      const isUndecided = isFallback ? !isVerdict(error) : causesOf(error).some(isOutage);
      throw new Refused(isUndecided ? 'unavailable' : 'invalid', { cause: error });
    }

    check(token, claims, whenBlind);
    rejectBound(claims);
    requireScopes(scopeClaimOf(claims), scopes);
    requireClaims(requirements, claims);
    return claims;
  };
}

/**
 * Whether a JWT library has found fault with the token. `jsonwebtoken` uses the same class for a missing key.
 * @param {any} error
 */
function isVerdict(error) {
  if (JSONWEBTOKEN_VERDICTS.has(error?.name)) return !/secret ?or ?public ?key/i.test(error.message);
  return JOSE_VERDICT.test(error?.code);
}

/**
 * Whether verification failed because of the network. A 401 would make clients discard a valid token.
 * @param {any} error
 */
function isOutage(error) {
  const isNetworkError = error.syscall || error.code === 'ECONNRESET' || error.message === 'fetch failed';
  return isNetworkError || error.name === 'TimeoutError' || JOSE_OUTAGES.has(error.code);
}

/**
 * The error, its cause, and so on.
 * @param {any} error
 * @returns {unknown[]}
 */
function causesOf(error, depth = 0) {
  if (!error || depth > MAX_CAUSE_DEPTH) return [];
  // An AggregateError has one error for each IP address of the host.
  return [error, ...causesOf(error.cause ?? error.errors?.[0], depth + 1)];
}

/**
 * @param {unknown} error
 * @param {string} token Removed from the text, because errors often quote their input.
 */
function describe(error, token) {
  const parts = causesOf(error).map((/** @type {any} */ cause) => {
    return typeof cause === 'object' ? `${cause.name ?? 'Object'}: ${cause.message ?? ''}` : String(cause);
  });
  const secrets = [token, ...token.split('.', 5)].filter((part) => part.length >= MIN_SECRET_LENGTH);
  return printable(secrets.reduce((text, secret) => text.replaceAll(secret, '[token]'), parts.join(', caused by ')));
}

module.exports = { createLocalVerifier };

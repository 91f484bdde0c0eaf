'use strict';

// Finds whom to sign out in a caller's claims, for the fake.

const { SignOutError } = require('./errors.js');
const { toId } = require('./stream/names.js');

/** @import { Claims, SignOut } from '../types/index.js' */
/** @typedef {{ kind: 'user' | 'session', claims: Claims, why?: string, tokensOnly: boolean }} CallerSignOut */

const API_KEYS_SUFFIX = '/api-keys';

/** @param {Claims} claims */
function isApiKey({ iss }) {
  return typeof iss === 'string' && iss.endsWith(API_KEYS_SUFFIX);
}

/**
 * The target by the standard claims. The sessions of an API key's owner are at the issuer without the suffix.
 * @param {CallerSignOut} request
 * @returns {SignOut}
 */
function toTarget({ kind, claims, why }) {
  const id = toId(kind === 'user' ? claims.sub : claims.sid);
  if (!id || (kind === 'session' && isApiKey(claims))) throw new SignOutError(`the claims have no ${kind} ID`);
  const iss = typeof claims.iss === 'string' ? claims.iss : undefined;
  const issuer = isApiKey(claims) ? iss?.slice(0, -API_KEYS_SUFFIX.length) : iss;
  return kind === 'user' ? { subject: id, issuer, why } : { session: id, issuer, why };
}

module.exports = { isApiKey, toTarget };

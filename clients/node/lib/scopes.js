'use strict';

// OAuth scopes, which have nothing to do with the scope names of revocations.

const { Refused, invalidArgument } = require('./errors.js');

/** RFC 6749, section 3.3. These characters are also safe between the quotes of a header. */
const SCOPE = /^[!#-[\]-~]+$/;

/**
 * @param {unknown} scopes
 * @returns {string[]}
 */
function parseScopes(scopes = []) {
  if (!Array.isArray(scopes) || !scopes.every((scope) => typeof scope === 'string' && SCOPE.test(scope))) {
    throw invalidArgument("scopes must be an array of names without spaces or quotes, such as ['refunds']");
  }
  return [...scopes];
}

/**
 * @param {unknown} claim A string with spaces between the scopes, or an array.
 * @param {string[]} required
 */
function requireScopes(claim, required) {
  if (required.length === 0) return;
  const granted = typeof claim === 'string' ? claim.split(' ') : claim;
  if (!Array.isArray(granted) || !required.every((scope) => granted.includes(scope))) {
    throw new Refused('insufficient_scope', { scopes: required });
  }
}

/**
 * Finds the scopes in a token's own payload as a node does. In the claims from a node, only `scope` counts.
 * @param {Record<string, unknown>} payload
 */
function scopeClaimOf(payload) {
  const claim = payload.scope ?? payload.scp;
  if (!Array.isArray(claim)) return claim;
  if (!claim.every((scope) => typeof scope === 'string')) return undefined;
  return claim.length === 1 ? claim[0] : claim;
}

module.exports = { parseScopes, requireScopes, scopeClaimOf };

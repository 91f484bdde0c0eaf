'use strict';

// Computes the scope names of a token: the keyed hashes under which it can be revoked.
// See docs/design/protocol/followers.md.

const { createHash, createHmac } = require('../builtins.js').crypto;

/** @import { Claims } from '../../types/index.js' */

/**
 * @typedef {object} IssuerRule
 * @property {RegExp} pattern Matches the whole `iss`.
 * @property {[kind: number, pointer: string][]} extraClaims Other claims that hold a session, subject or client ID.
 * @property {boolean} ignoresSlash Whether revocations may spell the issuer with or without a trailing slash.
 * @property {boolean} isOwn Whether an application signs these tokens itself. A named subject then replaces `sub`.
 */

const Kind = { TOKEN: 1, JWT_ID: 2, SESSION: 3, SUBJECT: 4, CLIENT: 5, KEY: 6, ISSUER: 7, CLAIM: 10 };
const NAME_BYTES = 16;
/** The longest ID that a node revokes. */
const MAX_ID_BYTES = 1024;

/**
 * @param {Buffer} key The HMAC key from which the cluster derives scope names.
 * @param {IssuerRule} rule
 * @param {Iterable<string>} pointers JSON pointers to the claims by which tokens have been revoked.
 * @param {string} token
 * @param {Claims} verified
 * @returns {string[] | undefined} `undefined` if the token is not a JWT, or has an ID that cannot be revoked.
 */
function scopeNames(key, rule, pointers, token, verified) {
  const header = parseJwtPart(token, 0);
  if (!header || findProblem(rule, verified)) return undefined;

  // Spreading alone would lose the getters of a class.
  const { jti, sid, sub, client_id, azp } = verified;
  const payload = parseJwtPart(token, 1) ?? {};
  const claims = fillMissing({ ...verified, jti, sid, sub, client_id, azp }, payload);
  const ids = idsOf(rule, claims);
  ids.push([Kind.KEY, header.kid]);
  if (!ids.every(([, value]) => isIdOrMissing(value))) return undefined;

  const signedPart = token.slice(0, token.lastIndexOf('.'));
  /** @type {[number, string | Buffer][]} */
  const scopes = [
    [Kind.TOKEN, createHash('sha256').update(signedPart).digest()],
    [Kind.ISSUER, ''],
  ];
  // A service may have replaced a claim. Operators revoke the payload's value, and the service may revoke its own.
  for (const [kind, value] of [...ids, ...idsOf(rule, payload)]) {
    if (isTooLong(value)) return undefined;
    const id = toId(value);
    if (id !== undefined && !scopes.some((scope) => scope[0] === kind && scope[1] === id)) scopes.push([kind, id]);
  }
  for (const pointer of pointers) {
    const values = [claims, payload].flatMap((source) => claimValues(resolvePointer(source, pointer)));
    for (const value of new Set(values)) scopes.push([Kind.CLAIM, frame(pointer, value)]);
  }

  const issuer = String(verified.iss);
  const spellings = rule.ignoresSlash ? [issuer, issuer.endsWith('/') ? issuer.slice(0, -1) : `${issuer}/`] : [issuer];
  const names = new Set();
  for (const spelling of spellings) {
    for (const [kind, value] of scopes) {
      const mac = createHmac('sha256', key).update(frame(Buffer.of(kind), spelling, value));
      names.add(mac.digest().toString('base64url', 0, NAME_BYTES));
    }
  }
  return [...names];
}

/**
 * @param {IssuerRule} rule
 * @param {Claims} claims
 */
function idsOf(rule, claims) {
  const ids = standardIds(rule.isOwn ? { ...claims, sub: userIdOf(rule, claims) } : claims);
  for (const [kind, pointer] of rule.extraClaims) {
    ids.push([kind, rule.isOwn ? readOwnId(claims, kind, pointer) : resolvePointer(claims, pointer)]);
  }
  return ids;
}

/**
 * Adds what only the token's payload has, because a service may pass on only the claims that it uses.
 * @param {any} claims
 * @param {unknown} payload
 * @returns {any}
 */
function fillMissing(claims, payload) {
  if (!isObject(claims) || !isObject(payload) || Array.isArray(claims)) return claims ?? payload;

  const filled = Object.entries(payload).map(([name, value]) => [name, fillMissing(claims[name], value)]);
  return { ...claims, ...Object.fromEntries(filled) };
}

/**
 * Why a sign-out could miss an application's own token with these claims.
 * @param {IssuerRule | undefined} rule
 * @param {Claims} claims
 */
function findProblem(rule, claims) {
  if (!rule?.isOwn) return undefined;
  if (!userIdOf(rule, claims)) {
    return `the claims need the user's ID at ${userPointerOf(rule)}, as a string or a safe integer`;
  }
  return Number.isFinite(claims.iat) ? undefined : 'the claims need iat, the Unix time at which the token was issued';
}

/** @param {IssuerRule} rule */
function userPointerOf({ extraClaims }) {
  return extraClaims.find(([kind]) => kind === Kind.SUBJECT)?.[1] ?? '/sub';
}

/**
 * @param {IssuerRule} rule
 * @param {Claims} claims
 */
function userIdOf(rule, claims) {
  return toId(readOwnId(claims, Kind.SUBJECT, userPointerOf(rule)));
}

/**
 * Parsing rounds a long integer, but a node repeats such an ID in its standard claim, as a string.
 * @param {Claims} claims
 * @param {number} kind
 * @param {string} pointer
 */
function readOwnId(claims, kind, pointer) {
  const [value, standardId] = [resolvePointer(claims, pointer), kind === Kind.SESSION ? claims.sid : claims.sub];
  const isRounded = Number.isInteger(value) && !Number.isSafeInteger(value);
  return isRounded && typeof standardId === 'string' && Number(standardId) === value ? standardId : value;
}

/**
 * @param {Claims} claims
 * @returns {[kind: number, value: unknown][]}
 */
function standardIds(claims) {
  return [
    [Kind.JWT_ID, claims.jti],
    [Kind.SESSION, claims.sid],
    [Kind.SUBJECT, claims.sub],
    [Kind.CLIENT, claims.client_id ?? claims.azp],
  ];
}

/**
 * The string by which an ID is revoked. An unsafe integer has none, because parsing may have rounded it.
 * @param {unknown} value
 */
function toId(value) {
  const isExact = typeof value === 'string' || typeof value === 'bigint' || Number.isSafeInteger(value);
  return isExact ? String(value) : undefined;
}

/** @param {unknown} value */
function isIdOrMissing(value) {
  return value === undefined || value === null || toId(value) !== undefined;
}

/** @param {unknown} value */
function isTooLong(value) {
  return Buffer.byteLength(toId(value) ?? '') > MAX_ID_BYTES;
}

/** @param {Claims} claims */
function hasExactIds(claims) {
  return standardIds(claims).every(([, value]) => isIdOrMissing(value));
}

/**
 * @param {Claims} claims
 * @param {Record<string, unknown>} named The values of the issuer's named claims.
 */
function hasRevocableIds(claims, { subject, session, client } = {}) {
  const ids = standardIds(claims).map(([, value]) => value);
  return hasExactIds(claims) && ![...ids, subject, session, client].some(isTooLong);
}

/**
 * Decodes the header or the payload of a JWT, without verifying it.
 * @param {string} token
 * @param {0 | 1} index
 * @returns {Claims | undefined}
 */
function parseJwtPart(token, index) {
  const parts = token.split('.', index + 2);
  if (parts.length < index + 2) return undefined;
  try {
    const part = JSON.parse(Buffer.from(parts[index], 'base64url').toString());
    return isObject(part) ? part : undefined;
  } catch {
    return undefined;
  }
}

/**
 * The values by which a claim can be revoked: the claim itself, the elements of an array, or the keys of an object.
 * @param {unknown} claim
 * @returns {string[]}
 */
function claimValues(claim) {
  if (isObject(claim) && !Array.isArray(claim)) {
    return Object.keys(claim).filter((name) => claim[name] !== null && claim[name] !== false);
  }
  return [claim]
    .flat()
    .filter((value) => typeof value === 'boolean' || toId(value) !== undefined)
    .map(String);
}

/**
 * The value at a JSON pointer (RFC 6901).
 * @param {unknown} value
 * @param {string} pointer
 */
function resolvePointer(value, pointer) {
  let current = value;
  for (const part of pointer.split('/').slice(1)) {
    const name = part.replaceAll('~1', '/').replaceAll('~0', '~');
    // Unlike `Object.hasOwn`, this excludes the `length` of an array.
    if (!isObject(current) || !Object.prototype.propertyIsEnumerable.call(current, name)) return undefined;
    current = current[name];
  }
  return current;
}

/**
 * @param {unknown} value
 * @returns {value is Record<string, unknown>}
 */
function isObject(value) {
  return typeof value === 'object' && value !== null;
}

/**
 * Concatenates the parts, each after its length in 8 bytes.
 * @param {...(string | Buffer)} parts
 */
function frame(...parts) {
  const buffers = parts.flatMap((part) => {
    const length = Buffer.alloc(8);
    length.writeUInt32BE(Buffer.byteLength(part), 4);
    return [length, Buffer.from(part)];
  });
  return Buffer.concat(buffers);
}

module.exports = {
  Kind,
  claimValues,
  fillMissing,
  findProblem,
  hasExactIds,
  hasRevocableIds,
  parseJwtPart,
  readOwnId,
  resolvePointer,
  scopeNames,
  toId,
  userIdOf,
};

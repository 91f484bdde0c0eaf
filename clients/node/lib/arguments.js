'use strict';

// Validates what users pass to the package.

const { parseClaims } = require('./claims.js');
const { SignOutError, invalidArgument } = require('./errors.js');
const { parseRequirements } = require('./required-claims.js');
const { parseScopes } = require('./scopes.js');
const { hasExactIds, toId } = require('./stream/names.js');

/** @import { Claims, SignOut, SignOutOptions, SignOutTarget, VerifyOptions, WatchOptions } from '../types/index.js' */
/** @import { CallerSignOut } from './caller.js' */
/** @import { Requirement } from './required-claims.js' */

/**
 * The options of `verify`, with their defaults applied.
 * @typedef {object} Policy
 * @property {string[]} scopes
 * @property {Requirement[]} requirements
 * @property {number | undefined} maxAge
 * @property {number} maxBlindTime
 * @property {((token: string) => Promise<Claims>) | undefined} fallback
 */

const REQUIREMENTS = /** @type {const} */ (['scopes', 'rolesAll', 'rolesAny', 'claims', 'claimsAll']);
const VERIFY_OPTIONS = [...REQUIREMENTS, 'maxAge', 'whenBlind', 'fallback'];
const SIGN_OUT_TARGETS = ['subject', 'session', 'token'];
const SIGN_OUT_IDS = ['subject', 'session', 'exceptSession'];
const SIGN_OUT_FIELDS = [...SIGN_OUT_TARGETS, 'exceptSession', 'issuer', 'why'];

/** @type {Record<string, number>} */
const UNITS = { ms: 1, s: 1000, m: 60_000, h: 3_600_000 };

/**
 * A misspelled option must not silently get its default, because the default of `whenBlind` is the least strict.
 * @param {any} options
 * @param {string[]} names
 */
function rejectUnknownOptions(options, names) {
  // A promise, a Map and a Set have no keys, so they would pass for empty options.
  if (typeof options !== 'object' || options === null || options.then || options[Symbol.iterator]) {
    throw invalidArgument(`the options must be an object with these keys: ${names.join(', ')}`);
  }
  const unknown = Object.keys(options).find((name) => !names.includes(name));
  if (unknown !== undefined) throw invalidArgument(`${unknown} is not an option: use ${names.join(', ')}`);
}

/**
 * @param {unknown} value
 * @param {string} name
 */
function parseFlag(value, name) {
  if (value !== undefined && typeof value !== 'boolean') throw invalidArgument(`${name} must be true or false`);
  return value === true;
}

/**
 * @param {number | undefined} value
 * @param {string} name
 */
function parseDuration(value, name) {
  if (value === undefined || (Number.isSafeInteger(value) && value >= 0)) return value;
  throw invalidArgument(`${name} must be a whole number of milliseconds, 0 or more`);
}

/**
 * The URL of the stream at a node's address.
 * @param {string | URL} address
 */
function parseAddress(address) {
  if (!String(address ?? '').trim()) throw invalidArgument('an address is empty: is its environment variable set?');
  // The message omits the address, which could contain a password.
  const message = 'an address must look like http://authmesh:8400. Pass several addresses as an array';
  let url;
  try {
    url = new URL(address);
  } catch {
    throw invalidArgument(message);
  }
  if (!/^https?:$/.test(url.protocol) || url.host.includes(',')) throw invalidArgument(message);
  return new URL(`${url.origin}${url.pathname.replace(/\/+$/, '')}/follow?v=1`);
}

/**
 * For how many milliseconds tokens are accepted while revocations may be missing (while the mesh is "blind").
 * @param {string} whenBlind
 */
function parseWhenBlind(whenBlind) {
  if (whenBlind === 'serve') return Infinity;
  if (whenBlind === 'deny') return 0;
  const [, amount, unit] = /^serve ([0-9]+)(ms|s|m|h)$/.exec(whenBlind) ?? [];
  if (!amount) throw invalidArgument(`whenBlind is ${JSON.stringify(whenBlind)}: use "serve", "serve 5m" or "deny"`);
  return Number(amount) * UNITS[unit];
}

/**
 * The token in an `Authorization` header, if its scheme is Bearer.
 * @param {string} header
 */
function parseBearer(header) {
  // The regular expression would be a quarter of the cost of a hit.
  const rest = header.slice('Bearer '.length);
  if (header.startsWith('Bearer ') && rest && !rest.includes(' ') && !rest.includes('\t')) return rest;
  return /^bearer +(\S+) *$/i.exec(header)?.[1];
}

/**
 * Checks the arguments of `check`, and returns the token without a leading "Bearer ".
 * @param {string} token
 * @param {unknown} claims
 */
function parseToken(token, claims) {
  parseClaims(claims);
  return stripBearer(token);
}

/** @param {string} token A token, or an `Authorization` header. */
function stripBearer(token) {
  if (typeof token !== 'string') throw invalidArgument('the token must be a string');
  return parseBearer(token) ?? token;
}

/** @param {VerifyOptions} options */
function parseVerifyOptions(options) {
  rejectUnknownOptions(options, VERIFY_OPTIONS);
  for (const name of REQUIREMENTS) {
    if (name in options && options[name] === undefined) {
      throw invalidArgument(`${name} is undefined: give it a value, or omit it to require nothing`);
    }
  }
  const { scopes, whenBlind, fallback } = options;
  const maxAge = parseDuration(options.maxAge, 'maxAge');
  if (fallback !== undefined && typeof fallback !== 'function') {
    throw invalidArgument('fallback must be a function that returns the claims');
  }
  const maxBlindTime = whenBlind === undefined ? undefined : parseWhenBlind(whenBlind);
  const requirements = parseRequirements(options);
  // Only a node knows where the named claims are, so a fallback cannot decide about required claims.
  const usableFallback = requirements.length === 0 ? fallback : undefined;
  return { scopes: parseScopes(scopes), requirements, maxAge, whenBlind, maxBlindTime, fallback: usableFallback };
}

/** @param {WatchOptions} options */
function parseWatchOptions(options) {
  rejectUnknownOptions(options, ['signal']);
  const { signal } = options;
  if (signal !== undefined && typeof signal?.addEventListener !== 'function') {
    throw invalidArgument('signal must be an AbortSignal');
  }
  return { signal };
}

/**
 * @param {SignOutTarget} target
 * @returns {SignOut}
 */
function parseSignOut(target) {
  rejectUnknownOptions(target, [...SIGN_OUT_FIELDS, 'tokensOnly']);
  const fields = SIGN_OUT_FIELDS.map((name) => [name, Reflect.get(target, name)]);
  const given = fields
    .filter(([, value]) => value !== undefined)
    .map(([name, value]) => [name, parseSignOutField(name, value)]);

  const targets = given.filter(([name]) => SIGN_OUT_TARGETS.includes(name));
  if (targets.length !== 1 || !targets[0][1]) throw invalidArgument('pass exactly one of subject, session and token');

  const parsed = Object.fromEntries(given);
  if (parsed.exceptSession !== undefined && !parsed.subject) throw invalidArgument('exceptSession needs a subject');
  if (parseFlag(target.tokensOnly, 'tokensOnly')) parsed.tokensOnly = true;
  return target.token ? { ...parsed, token: stripBearer(target.token) } : parsed;
}

/**
 * @param {string} name
 * @param {unknown} value
 */
function parseSignOutField(name, value) {
  if (typeof value === 'string') return value;
  if (!SIGN_OUT_IDS.includes(name)) throw invalidArgument(`${name} must be a string`);
  const id = toId(value);
  if (id === undefined) throw invalidArgument(`${name} must be a string, a safe integer or a bigint`);
  return id;
}

/**
 * @param {'user' | 'session'} kind
 * @param {unknown} claims
 * @param {SignOutOptions} options
 * @returns {CallerSignOut}
 */
function parseCallerSignOut(kind, claims, options) {
  rejectUnknownOptions(options, ['why', 'tokensOnly']);
  const { why } = options;
  if (why !== undefined && typeof why !== 'string') throw invalidArgument('why must be a string');
  if (!hasExactIds(parseClaims(claims))) {
    throw new SignOutError('an ID in the claims is neither a string nor a safe integer');
  }
  const json = JSON.stringify(claims, (_, value) => (typeof value === 'bigint' ? String(value) : value));
  return { kind, claims: JSON.parse(json), why, tokensOnly: parseFlag(options.tokensOnly, 'tokensOnly') };
}

module.exports = {
  REQUIREMENTS,
  VERIFY_OPTIONS,
  parseAddress,
  parseBearer,
  parseCallerSignOut,
  parseDuration,
  parseFlag,
  parseSignOut,
  parseToken,
  parseVerifyOptions,
  parseWatchOptions,
  parseWhenBlind,
  rejectUnknownOptions,
  stripBearer,
};

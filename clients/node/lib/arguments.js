'use strict';

// Validates what users pass to the package.

const { invalidArgument } = require('./errors.js');

/** @type {Record<string, number>} */
const UNITS = { ms: 1, s: 1000, m: 60_000, h: 3_600_000 };

/**
 * A misspelled option must not silently get its default, because the default of `whenBlind` is the least strict.
 * @param {unknown} options
 * @param {string[]} names
 */
function rejectUnknownOptions(options, names) {
  if (typeof options !== 'object' || options === null) {
    throw invalidArgument(`the options must be an object with these keys: ${names.join(', ')}`);
  }
  const unknown = Object.keys(options).find((name) => !names.includes(name));
  if (unknown !== undefined) throw invalidArgument(`${unknown} is not an option: use ${names.join(', ')}`);
}

/**
 * The URL of the stream at a node's address.
 * @param {string | URL} address
 */
function parseAddress(address) {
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
  return /^bearer +(\S+) *$/i.exec(header)?.[1];
}

/**
 * Checks the arguments of `check`, and returns the token without a leading "Bearer ".
 * @param {string} token
 * @param {unknown} claims
 */
function parseToken(token, claims) {
  if (typeof token !== 'string') throw invalidArgument('the token must be a string');
  if (typeof claims !== 'object' || claims === null || claims instanceof Promise) {
    throw invalidArgument('the claims must be an object: the payload of the verified token');
  }
  return parseBearer(token) ?? token;
}

module.exports = { parseAddress, parseBearer, parseToken, parseWhenBlind, rejectUnknownOptions };

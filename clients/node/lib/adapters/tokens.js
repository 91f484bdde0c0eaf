'use strict';

// Finds the token of a request, in the same places as forward auth.

const { parseBearer, parseFlag, rejectUnknownOptions } = require('../arguments.js');
const { Refused, invalidArgument } = require('../errors.js');
const { toId } = require('../stream/names.js');

/** @import { Claims, RequestHeaders, TokenOptions } from '../../types/index.js' */
/** @typedef {{ tokens: string[], explicit: string | undefined }} Candidates `explicit` is not from a cookie. */

const TOKEN_OPTIONS = ['cookie', 'websocketSubprotocol'];
/** Bounds the calls that one request can cause. */
const MAX_TOKENS = 4;
const CONFLICT = { detail: 'the request has more than one token' };
/** RFC 6750, section 2.1. */
const TOKEN = /^[\w.~+/-]+=*$/;
const COOKIE_NAME = /^[\w!#$%&'*+.^`|~-]+$/;

/**
 * The function throws `Refused` if a token is malformed, or if it is unclear which one counts.
 * @param {TokenOptions} options
 * @returns {(headers: RequestHeaders) => string | Candidates | undefined}
 */
function createTokenFinder({ cookie, websocketSubprotocol }) {
  const readsProtocols = parseFlag(websocketSubprotocol, 'websocketSubprotocol');
  if (cookie !== undefined && !(typeof cookie === 'string' && COOKIE_NAME.test(cookie))) {
    throw invalidArgument('cookie must be the name of a cookie');
  }
  return (headers) => {
    const inHeader = fromAuthorization(headers.authorization ?? '');
    const inProtocols = readsProtocols ? fromProtocols(headers['sec-websocket-protocol'] ?? '') : undefined;
    const inCookies = cookie ? fromCookies(headers.cookie ?? '', cookie) : [];
    const token = inHeader ?? inProtocols ?? inCookies[0];
    if (inHeader && inProtocols) throw new Refused('invalid', CONFLICT);
    if (inCookies.every((other) => other === token)) return token;
    const tokens = [...new Set([token, ...inCookies])];
    if (tokens.length > MAX_TOKENS) throw new Refused('invalid', CONFLICT);
    return { tokens, explicit: inHeader ?? inProtocols };
  };
}

/**
 * Tolerates stale cookies, which signing in again does not remove. It prefers the explicit token, and then the valid
 * cookie that expires last. All valid tokens must belong to one user.
 * @param {Candidates} candidates
 * @param {(token: string) => Claims | Promise<Claims>} identify
 */
async function chooseToken({ tokens, explicit }, identify) {
  const valid = [];
  let rejection;
  for (const token of tokens) {
    try {
      const { iss, sub, exp } = await identify(token);
      valid.push({ token, iss, sub: toId(sub), exp: exp ?? Infinity });
    } catch (error) {
      // A token that could not be verified may be valid.
      if (token === explicit || !(error instanceof Refused) || error.status === 503) throw error;
      rejection ??= error;
    }
  }
  const [first, ...others] = valid;
  if (!first) throw rejection;
  if (others.some(({ iss, sub }) => !sub || sub !== first.sub || iss !== first.iss))
    throw new Refused('invalid', CONFLICT);
  return explicit ?? valid.reduce((latest, other) => (other.exp >= latest.exp ? other : latest)).token;
}

/** @type {typeof import('../../types/index.js').findToken} */
const findToken = (request, options = {}) => {
  rejectUnknownOptions(options, TOKEN_OPTIONS);
  const token = createTokenFinder(options)(request.headers);
  if (typeof token === 'object') throw new Refused('invalid', CONFLICT);
  return token;
};

/** @param {string} header */
function fromAuthorization(header) {
  const token = parseBearer(header);
  if (token || !/^bearer\s+\S/i.test(header)) return token;
  throw new Refused('invalid', { detail: 'the Authorization header is malformed' });
}

/** @param {string} header */
function fromProtocols(header) {
  const protocols = header.split(',').map((protocol) => protocol.trim());
  const tokens = protocols.flatMap((name, index) => (/^bearer$/i.test(name) ? [protocols[index + 1] ?? ''] : []));
  if (tokens.length <= 1 && tokens.every((token) => TOKEN.test(token))) return tokens.at(0);
  throw new Refused('invalid', { detail: 'Sec-WebSocket-Protocol must have bearer once, and then the token' });
}

/**
 * Skips values that cannot be tokens: they belong to other applications, or were emptied by a sign-out.
 * @param {string} header
 * @param {string} name
 */
function fromCookies(header, name) {
  const tokens = [];
  for (const pair of header.split(';')) {
    const equals = pair.indexOf('=');
    if (equals < 0 || pair.slice(0, equals).trim() !== name) continue;
    const value = pair.slice(equals + 1).trim();
    const token = /^"(.*)"$/.exec(value)?.[1] ?? value;
    if (TOKEN.test(token)) tokens.push(token);
  }
  return tokens;
}

module.exports = { TOKEN_OPTIONS, chooseToken, createTokenFinder, findToken };

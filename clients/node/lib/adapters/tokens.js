'use strict';

// Finds the token of a request, in the same places as forward auth.

const { parseBearer, parseFlag, rejectUnknownOptions } = require('../arguments.js');
const { Refused, invalidArgument } = require('../errors.js');

/** @import { RequestHeaders, TokenOptions } from '../../types/index.js' */

const TOKEN_OPTIONS = ['cookie', 'websocketSubprotocol'];
/** RFC 6750, section 2.1. */
const TOKEN = /^[\w.~+/-]+=*$/;
const COOKIE_NAME = /^[\w!#$%&'*+.^`|~-]+$/;

/**
 * The function throws `Refused` if a token is malformed, or if it is unclear which one counts.
 * @param {TokenOptions} options
 * @returns {(headers: RequestHeaders) => string | undefined}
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
    // Only a cookie may repeat a token, because browsers always send cookies.
    if ((inHeader && inProtocols) || inCookies.some((other) => other !== token)) {
      throw new Refused('invalid', { detail: 'the request has more than one token' });
    }
    return token;
  };
}

/** @type {typeof import('../../types/index.js').findToken} */
const findToken = (request, options = {}) => {
  rejectUnknownOptions(options, TOKEN_OPTIONS);
  return createTokenFinder(options)(request.headers);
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
  return header.split(';').flatMap((pair) => {
    const [key, ...rest] = pair.split('=');
    if (key.trim() !== name) return [];
    const value = rest.join('=').trim();
    const token = /^"(.*)"$/.exec(value)?.[1] ?? value;
    return TOKEN.test(token) ? [token] : [];
  });
}

module.exports = { TOKEN_OPTIONS, createTokenFinder, findToken };

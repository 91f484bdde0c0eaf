'use strict';

// Reads and changes the responses of Node.js itself, on which all frameworks build.

/** @import { ServerResponse } from 'node:http' */
/** @import { Socket } from 'node:net' */
/** @typedef {ServerResponse & { stream?: { destroyed: boolean } }} RawResponse In HTTP/2, it has a `stream`. */

/**
 * @param {any} response That of any framework. A unit test may pass anything.
 * @returns {RawResponse | undefined}
 */
function rawResponseOf(response) {
  if (response?.writeHead) return response;
  return response?.raw?.writeHead ? response.raw : undefined;
}

/**
 * @param {any} headers An argument of `writeHead`: an object, a list of pairs, or a list of names and values in turn.
 * @returns {[name: string, value: unknown][]}
 */
function toPairs(headers) {
  if (!Array.isArray(headers)) return Object.entries(headers);
  if (Array.isArray(headers[0])) return headers;
  return headers.flatMap((name, index) => (index % 2 === 0 ? [[name, headers[index + 1]]] : []));
}

/**
 * Tells caches that the response depends on the token. It does so last, because a handler may overwrite `Vary`.
 * @param {RawResponse | undefined} response
 */
function varyByToken(response) {
  if (!response) return;
  const { writeHead } = response;
  response.writeHead = function (/** @type {any[]} */ ...args) {
    const index = args[2] ? 2 : 1;
    const headers = args[index];
    if (typeof headers === 'object' && headers) args[index] = withVary(headers, response.getHeader?.('vary'));
    else response.setHeader?.('Vary', extendVary(response.getHeader?.('vary')));
    return Reflect.apply(writeHead, this, args);
  };
}

/**
 * Returns a copy in the same form. After a `setHeader`, `writeHead` would drop the repeated names of a list.
 * @param {any} headers
 * @param {unknown} earlier The value of `Vary` that `headers` may override.
 */
function withVary(headers, earlier) {
  // Fastify passes an object with every response, and rebuilding it would be a measurable part of a hit.
  if (!Array.isArray(headers) && !Object.keys(headers).some(isVary)) {
    return Object.assign({}, headers, { Vary: extendVary(earlier) });
  }
  const [pairs, values] = [/** @type {unknown[][]} */ ([]), /** @type {unknown[]} */ ([])];
  for (const [name, value] of toPairs(headers)) {
    if (isVary(name)) values.push(value);
    else pairs.push([name, value]);
  }
  pairs.push(['Vary', extendVary(values.length > 0 ? values : earlier)]);
  if (!Array.isArray(headers)) return Object.fromEntries(pairs);
  return Array.isArray(headers[0]) ? pairs : pairs.flat();
}

/** @param {string} name */
function isVary(name) {
  return name.length === 4 && name.toLowerCase() === 'vary';
}

/** @param {unknown} value A string, or a list of them. */
function extendVary(value) {
  if (!value) return 'Authorization, Cookie';
  const names = String(value).match(/[^\s,]+/g) ?? [];
  const known = names.map((name) => name.toLowerCase());
  if (known.includes('*')) return '*';
  return [...names, ...['Authorization', 'Cookie'].filter((name) => !known.includes(name.toLowerCase()))].join(', ');
}

/**
 * Ends a response so that the client sees an error.
 * @param {RawResponse} response
 */
function abortResponse(response) {
  if (response.writableEnded) return;
  // Without an error, HTTP/2 resets the stream with the code for success.
  if (response.stream) return void response.destroy(new Error('the token of the event stream is no longer valid'));
  // Without chunks, as for nginx with HTTP/1.0, closing the connection is how a complete body ends.
  if (!response.chunkedEncoding) reset(response.socket);
  response.destroy();
}

/** @param {(Socket & { _parent?: Socket }) | null} socket The parent of a TLS socket is its TCP socket. */
function reset(socket) {
  try {
    (socket?._parent ?? socket)?.resetAndDestroy();
  } catch {
    // A Unix socket cannot be reset.
  }
}

module.exports = { abortResponse, rawResponseOf, toPairs, varyByToken };

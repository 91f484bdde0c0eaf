'use strict';

// Aborts a response of Server-Sent Events when the watch of its token ends.
//
// Wrapping `writeHead` adds about 2 % to the CPU time of an empty Express route. The request's `Accept` would be
// cheaper to check, but the holder of a stolen token could omit it.

const { abortResponse, rawResponseOf, toPairs } = require('./responses.js');

/** @import { RawResponse } from './responses.js' */
/** @typedef {(cancellation: AbortSignal) => { signal?: AbortSignal, hasOwnWatch(): unknown }} StartWatch */

const EVENT_STREAM = /^\s*text\/event-stream\s*(?:;|$)/i;
/** For how many milliseconds a stream is left to a service that also watches the token. */
const FAREWELL_TIME = 2000;

/**
 * Every response calls `writeHead`, at the latest with its first byte. The request's `Accept` would be no guide,
 * because the holder of a stolen token can omit it.
 * @param {unknown} reply The response of any framework.
 * @param {StartWatch} startWatch
 */
function guardEventStream(reply, startWatch) {
  const response = rawResponseOf(reply);
  if (!response) return;
  const { writeHead } = response;
  response.writeHead = function (/** @type {unknown[]} */ ...args) {
    const result = Reflect.apply(writeHead, this, args);
    // The headers follow the status message, which is optional.
    const type = contentTypeIn(args[2] ?? args[1]) ?? response.getHeader?.('content-type');
    if (type && EVENT_STREAM.test(String(type))) abortWhenWatchEnds(response, startWatch);
    return result;
  };
}

/**
 * `getHeader` may not know the headers that were passed to `writeHead`.
 * @param {any} headers
 * @returns {unknown}
 */
function contentTypeIn(headers) {
  if (typeof headers !== 'object') return undefined;
  if (Array.isArray(headers)) return toPairs(headers).find(([name]) => isContentType(name))?.[1];
  for (const name in headers) {
    if (isContentType(name)) return headers[name];
  }
  return undefined;
}

/** @param {string} name */
function isContentType(name) {
  // Fastify's names are in lower case already, and converting them would be a measurable part of a hit.
  return name === 'content-type' || name.toLowerCase() === 'content-type';
}

/**
 * @param {RawResponse} response
 * @param {StartWatch} startWatch
 */
function abortWhenWatchEnds(response, startWatch) {
  if (response.destroyed || response.stream?.destroyed) return;
  const closed = new AbortController();
  response.once('close', () => closed.abort());
  const abort = () => abortResponse(response);
  const { signal, hasOwnWatch } = startWatch(closed.signal);
  signal?.addEventListener('abort', () => {
    if (closed.signal.aborted) return;
    if (hasOwnWatch()) setTimeout(abort, FAREWELL_TIME).unref();
    else setImmediate(abort);
  });
}

module.exports = { guardEventStream };

'use strict';

// Aborts a response of Server-Sent Events when the watch of its token ends.

/** @import { ServerResponse } from 'node:http' */
/** @typedef {(cancellation: AbortSignal) => { signal?: AbortSignal, hasOwnWatch(): unknown }} StartWatch */

const EVENT_STREAM = /^\s*text\/event-stream\s*(?:;|$)/i;
/** For how many milliseconds a stream is left to a service that also watches the token. */
const FAREWELL_TIME = 2000;

/**
 * Every response calls `writeHead`, at the latest with its first byte. The request's `Accept` would be no guide,
 * because the holder of a stolen token can omit it.
 * @param {ServerResponse | undefined} response A unit test may pass anything.
 * @param {StartWatch} startWatch
 */
function guardEventStream(response, startWatch) {
  const writeHead = response?.writeHead;
  if (!response || !writeHead) return;
  response.writeHead = function (/** @type {unknown[]} */ ...args) {
    const result = Reflect.apply(writeHead, this, args);
    const type = contentTypeIn(args[2] ?? args[1]) ?? response.getHeader?.('content-type');
    if (type && EVENT_STREAM.test(String(type))) abortWhenWatchEnds(response, startWatch);
    return result;
  };
}

/**
 * `getHeader` may not know the headers that were passed to `writeHead`.
 * @param {any} headers An object, a list of pairs, or a list of names and values in turn.
 * @returns {unknown}
 */
function contentTypeIn(headers) {
  if (typeof headers !== 'object') return undefined;
  if (Array.isArray(headers)) {
    const list = Array.isArray(headers[0]) ? headers.flat() : headers;
    return list.find((_, index) => index % 2 === 1 && list[index - 1].toLowerCase() === 'content-type');
  }
  for (const name in headers) {
    if (name.toLowerCase() === 'content-type') return headers[name];
  }
  return undefined;
}

/**
 * @param {ServerResponse & { stream?: { destroyed: boolean } }} response In HTTP/2, it has a `stream`.
 * @param {StartWatch} startWatch
 */
function abortWhenWatchEnds(response, startWatch) {
  if (response.destroyed || response.stream?.destroyed) return;
  const closed = new AbortController();
  response.once('close', () => closed.abort());
  // After `end` instead of `destroy`, the handler's next write would be an uncaught error.
  const abort = () => response.writableEnded || response.destroy();
  const { signal, hasOwnWatch } = startWatch(closed.signal);
  signal?.addEventListener('abort', () => {
    if (closed.signal.aborted) return;
    if (hasOwnWatch()) setTimeout(abort, FAREWELL_TIME).unref();
    else setImmediate(abort);
  });
}

module.exports = { guardEventStream };

'use strict';

// Reads one stream of Server-Sent Events from one node.

const { http, https, net } = require('../builtins.js');
const { LOOKUP_TIMEOUT } = require('../calls/timeouts.js');
const { explanationIn, parseObject } = require('../calls/responses.js');
const { SetupError, describeSocketError } = require('../errors.js');
const { Instant } = require('./instant.js');

/** @import { TlsOptions } from '../../types/index.js' */
/** @import { Message } from './table.js' */
/** @typedef {{ auth: string, tls?: TlsOptions }} Credentials */

/** The stream is closed after this many milliseconds without data. */
const SILENCE_TIMEOUT = 3000;
const MAX_LINE_LENGTH = 1 << 20;
const MAX_ERROR_LENGTH = 1000;
const ADDRESS_HINT = "use the node's server.listen address, without a path";

/**
 * Resolves when the node ends the stream. Rejects with `SetupError` if trying again will not help.
 * @param {URL} url
 * @param {Credentials & { cursor?: string, signal: AbortSignal }} options
 * @param {(message: Message, sentAt: Instant) => void} onMessage Gets the request's time. May throw to disconnect.
 * @returns {Promise<void>}
 */
function readStream(url, { auth, tls, cursor, signal }, onMessage) {
  return new Promise((resolve, reject) => {
    const isTls = url.protocol === 'https:';
    const headers = { Accept: 'text/event-stream', ...(cursor && { 'Last-Event-ID': cursor }) };
    const options = /** @type {import('node:https').RequestOptions} */ ({
      ...tls,
      agent: false,
      auth,
      headers,
      signal,
    });
    const request = (isTls ? https : http).request(url, options);
    let sentAt = new Instant();
    let isInHandshake = false;
    let isInLookup = !url.hostname.startsWith('[') && !net.isIP(url.hostname);
    let eventCount = 0;

    /** @param {unknown} [error] */
    const finish = (error) => {
      clearTimeout(silence);
      request.destroy();
      if (error) reject(error);
      else resolve();
    };

    const onActivity = () => {
      eventCount += 1;
      silence.refresh();
    };

    const silence = setTimeout(() => {
      if (isInLookup && sentAt.elapsed() < LOOKUP_TIMEOUT) return onActivity();
      // After a blocked event loop, timers run before sockets are read. So let the sockets have their turn first.
      const before = eventCount;
      setImmediate(() => {
        if (eventCount === before)
          finish(new Error('no data for 3 s: the node is unreachable, or a proxy buffers the stream'));
      });
    }, SILENCE_TIMEOUT).unref();

    request.on('socket', (socket) => {
      socket.unref();
      socket.once('lookup', () => {
        isInLookup = false;
        onActivity();
      });
      socket.once('connect', () => {
        isInLookup = false;
        isInHandshake = isTls;
        onActivity();
      });
      // Leases (a node's guarantees of completeness) count from this time, so take it after connecting.
      socket.once(isTls ? 'secureConnect' : 'connect', () => {
        isInHandshake = false;
        sentAt = new Instant();
        request.end();
      });
    });

    request.on('error', (/** @type {NodeJS.ErrnoException} */ error) => finish(explainError(error, isInHandshake)));
    request.on('response', (response) => {
      onActivity();
      const isStream = response.statusCode === 200 && response.headers['content-type']?.startsWith('text/event-stream');
      let text = '';

      response.setEncoding('utf8');
      response.on('error', () => finish(new Error('the connection broke')));
      response.on('end', () => finish(isStream ? undefined : explainResponse(response, text)));
      response.on('data', (chunk) => {
        if (request.destroyed) return;
        onActivity();
        text += chunk;
        try {
          if (isStream) text = parseLines(text, (message) => onMessage(message, sentAt));
          else if (text.length > MAX_ERROR_LENGTH) throw explainResponse(response, '');
        } catch (error) {
          finish(error);
        }
      });
    });
  });
}

/**
 * Passes on the messages in all complete lines, and returns the rest of the text.
 * @param {string} text
 * @param {(message: Message) => void} onMessage
 */
function parseLines(text, onMessage) {
  const lines = text.split('\n');
  const rest = lines.pop() ?? '';
  if (rest.length > MAX_LINE_LENGTH) throw new Error('a message is longer than 1 MiB');
  for (const line of lines.filter((line) => line.startsWith('data:'))) {
    let message;
    try {
      message = JSON.parse(line.slice('data:'.length));
    } catch {
      // The parser's error would quote the message, which may contain the cluster's key.
      throw new Error('a message is not JSON');
    }
    onMessage(message);
  }
  return rest;
}

/**
 * @param {NodeJS.ErrnoException} error
 * @param {boolean} isInHandshake
 */
function explainError(error, isInHandshake) {
  const message = describeSocketError(error);
  if (isInHandshake && !['ECONNRESET', 'EPIPE', 'ETIMEDOUT'].includes(error.code ?? '')) {
    return new SetupError(`TLS failed (${message}): check the scheme of the address, and the option tls`);
  }
  if (error.code?.startsWith('HPE_')) return new SetupError(`the response is not HTTP: ${ADDRESS_HINT}`);
  return new Error(message);
}

/**
 * Describes a response that is not a stream.
 * @param {import('node:http').IncomingMessage} response
 * @param {string} body
 */
function explainResponse({ statusCode: status = 0, headers }, body) {
  const description = explanationIn(body);
  const summary = description ? `status ${status} (${description})` : `status ${status}`;
  if (status >= 500 || status === 408 || status === 429) return new Error(summary);
  if (headers.location) return new SetupError(`${summary}: the address redirects to ${headers.location}`);
  // A node describes its own 404 in JSON, and its 200 is a stream.
  const isOtherServer = status === 200 || (status === 404 && !parseObject(body)?.error_description);
  return new SetupError(isOtherServer ? `${summary}: ${ADDRESS_HINT}, and set server.followers` : summary);
}

module.exports = { readStream };

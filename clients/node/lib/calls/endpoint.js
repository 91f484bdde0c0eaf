'use strict';

const { http, https } = require('../builtins.js');
const { describeSocketError } = require('../errors.js');
const { Instant } = require('../stream/instant.js');
const { parseObject } = require('./responses.js');
const { startTimeouts } = require('./timeouts.js');

/** @import { Credentials } from '../stream/connection.js' */
/** @import { Patience } from './timeouts.js' */

/**
 * @typedef {object} Response
 * @property {number} status 0 if the node has not responded.
 * @property {any} body `null` unless it is a JSON object.
 * @property {string} text The body, or why there is no response.
 * @property {Instant} sentAt
 */

/** In milliseconds. Firewalls forget idle connections without notice, and a request on such a connection would hang. */
const IDLE_TIMEOUT = 30_000;
const MAX_IDLE_CONNECTIONS = 64;
const MAX_HEAD_BYTES = 64 << 10;
const MAX_BODY_BYTES = 4 << 20;

/** Sends requests to one address, on keep-alive connections. */
class Endpoint {
  /** @type {Set<(cause: string) => void>} Each ends a running request. */
  #running = new Set();
  #lastSentAt = new Instant();
  #protocol;
  #agent;
  #hostname;
  #headers;

  /**
   * @param {URL} streamUrl
   * @param {Credentials} credentials
   */
  constructor(streamUrl, { auth, tls }) {
    this.streamUrl = streamUrl;
    this.#protocol = streamUrl.protocol === 'https:' ? https : http;
    const pooling = { keepAlive: true, maxFreeSockets: MAX_IDLE_CONNECTIONS, timeout: IDLE_TIMEOUT };
    this.#agent = new this.#protocol.Agent({ .../** @type {object} */ (tls), ...pooling });
    this.#hostname = streamUrl.hostname.replace(/^\[|\]$/g, '');
    const authorization = `Basic ${Buffer.from(auth).toString('base64')}`;
    this.#headers = { Host: streamUrl.host, Authorization: authorization, 'Content-Type': 'application/json' };
  }

  /**
   * Never rejects.
   * @param {string} action The path below `/follow`.
   * @param {string} json
   * @param {number} timeout In milliseconds.
   * @param {boolean} isBackground Whether the process may exit meanwhile.
   * @param {Patience['isAbandoned']} [isAbandoned]
   * @returns {Promise<Response>}
   */
  post(action, json, timeout, isBackground = false, isAbandoned = undefined) {
    const sentAt = new Instant();
    // If the process was paused, the agent's timers have not closed the connections yet.
    if (this.#lastSentAt.elapsed(sentAt) >= IDLE_TIMEOUT) this.closeIdle();
    this.#lastSentAt = sentAt;
    return new Promise((resolve) => {
      this.#send(action, json, { timeout, isBackground, isAbandoned }, (status, text) => {
        resolve({ status, body: status ? parseObject(text) : null, text, sentAt });
      });
    });
  }

  /**
   * Like `post`, but ignores the response. On an idle connection, the request is written before this returns.
   * `node:http` writes only in the next tick, which an exiting process never reaches.
   * @param {string} action
   * @param {string} json
   * @param {number} timeout In milliseconds.
   */
  async postLast(action, json, timeout) {
    const socket = this.#idleSockets().findLast(({ destroyed }) => !destroyed);
    if (!socket) return void (await this.post(action, json, timeout, true));
    const headers = Object.entries({
      ...this.#headers,
      'Content-Length': Buffer.byteLength(json),
      Connection: 'close',
    });
    const head = headers.map(([name, value]) => `${name}: ${value}\r\n`).join('');
    socket.write(`POST ${this.streamUrl.pathname}/${action} HTTP/1.1\r\n${head}\r\n${json}`);
    await new Promise((resolve) => socket.resume().once('close', resolve));
  }

  /** A load balancer can then choose another node for the next request. */
  closeIdle() {
    for (const socket of this.#idleSockets()) socket.destroy();
  }

  /** Ends the running requests, and leaves the idle connections open. */
  closeBusy() {
    for (const abort of this.#running) abort('the connection was closed');
  }

  close() {
    this.closeBusy();
    this.closeIdle();
  }

  #idleSockets() {
    return Object.values(this.#agent.freeSockets).flatMap((sockets) => sockets ?? []);
  }

  /**
   * @param {string} action
   * @param {string} json
   * @param {Patience} patience
   * @param {(status: number, text: string) => void} onEnd
   */
  #send(action, json, patience, onEnd) {
    /** @type {import('node:http').ClientRequest} */
    let request;
    try {
      request = this.#protocol.request({
        agent: this.#agent,
        hostname: this.#hostname,
        port: this.streamUrl.port,
        method: 'POST',
        path: `${this.streamUrl.pathname}/${action}`,
        headers: this.#headers,
        maxHeaderSize: MAX_HEAD_BYTES,
      });
    } catch (error) {
      // The TLS options are invalid.
      return onEnd(0, /** @type {Error} */ (error).message);
    }

    /** Returns whether the request was still running. */
    const finish = () => {
      stopTimeouts();
      return this.#running.delete(abort);
    };
    /** @param {string} cause */
    const abort = (cause, shouldRepeat = false) => {
      if (!finish()) return;
      request.destroy();
      if (shouldRepeat) this.#send(action, json, patience, onEnd);
      else onEnd(0, cause);
    };
    /** @param {string} cause */
    const fail = (cause, shouldRepeat = false) => {
      // The idle connections have probably met the same fate.
      if (this.#running.has(abort)) this.closeIdle();
      abort(cause, shouldRepeat);
    };
    const stopTimeouts = startTimeouts(request, patience, fail);
    this.#running.add(abort);

    let hasResponse = false;
    request.on('error', (/** @type {NodeJS.ErrnoException} */ error) => {
      if (error.code?.startsWith('HPE_')) fail('the response is not HTTP');
      // The node may have closed an idle connection just before the request.
      else fail(describeSocketError(error), request.reusedSocket && !hasResponse);
    });
    request.on('response', (response) => {
      hasResponse = true;
      /** @type {Buffer[]} */
      const chunks = [];
      let length = 0;
      response.on('error', () => fail('the connection broke'));
      response.on('data', (chunk) => {
        length += chunk.length;
        if (length > MAX_BODY_BYTES) fail('the response is longer than 4 MiB');
        else chunks.push(chunk);
      });
      response.on('end', () => finish() && onEnd(response.statusCode ?? 0, Buffer.concat(chunks).toString()));
    });
    request.end(json);
  }
}

module.exports = { Endpoint };

'use strict';

const http = require('node:http');
const https = require('node:https');

const { Instant } = require('../stream/instant.js');

/** @import { Credentials } from '../stream/connection.js' */
/** @typedef {{ status: number, body: any, sentAt: Instant }} Response `body` is undefined unless it is JSON. */

// All times are in milliseconds.
const CONNECT_TIMEOUT = 1000;
/** Firewalls forget idle connections without notice, and a request on such a connection would hang. */
const IDLE_TIMEOUT = 30_000;
const MAX_IDLE_CONNECTIONS = 16;
const MAX_RESPONSE_BYTES = 4 << 20;

class ClosedWhileIdle extends Error {}

/** Sends requests to one node, on keep-alive connections. Only a running request keeps the process alive. */
class Endpoint {
  #transport;
  #agent;
  #streamUrl;
  #authorization;
  #isClosed = false;

  /**
   * @param {URL} streamUrl
   * @param {Credentials} credentials
   */
  constructor(streamUrl, { auth, tls }) {
    const pooling = { keepAlive: true, maxFreeSockets: MAX_IDLE_CONNECTIONS, timeout: IDLE_TIMEOUT };
    this.host = streamUrl.host;
    this.#transport = streamUrl.protocol === 'https:' ? https : http;
    this.#agent = new this.#transport.Agent(/** @type {https.AgentOptions} */ ({ ...tls, ...pooling }));
    this.#streamUrl = streamUrl;
    this.#authorization = `Basic ${Buffer.from(auth).toString('base64')}`;
  }

  /**
   * Rejects if the node does not respond.
   * @param {string} action The path below `/follow`.
   * @param {string} json
   * @param {number} timeout
   */
  async post(action, json, timeout) {
    try {
      return await this.#send(action, json, timeout);
    } catch (error) {
      if (!(error instanceof ClosedWhileIdle) || this.#isClosed) throw error;
      // The other idle connections are at least as old.
      for (const socket of Object.values(this.#agent.freeSockets).flat()) socket?.destroy();
      return this.#send(action, json, timeout);
    }
  }

  close() {
    this.#isClosed = true;
    this.#agent.destroy();
  }

  /**
   * @param {string} action
   * @param {string} json
   * @param {number} timeout
   * @returns {Promise<Response>}
   */
  #send(action, json, timeout) {
    return new Promise((resolve, reject) => {
      const sentAt = new Instant();
      const headers = { Authorization: this.#authorization, 'Content-Type': 'application/json' };
      const path = `${this.#streamUrl.pathname}/${action}`;
      const request = this.#transport.request(this.#streamUrl, { method: 'POST', path, headers, agent: this.#agent });

      /** @param {Error} error */
      const fail = (error) => {
        clearTimeout(responseTimer);
        request.destroy();
        reject(error);
      };
      const responseTimer = afterPendingIo(timeout, () => fail(new Error(`no response within ${timeout / 1000} s`)));

      request.on('socket', limitConnectTime);
      request.on('error', (/** @type {NodeJS.ErrnoException & { reason?: string }} */ error) => {
        const wasIdle = request.reusedSocket && (error.code === 'ECONNRESET' || error.code === 'EPIPE');
        // An AggregateError has no message.
        fail(new (wasIdle ? ClosedWhileIdle : Error)(error.reason ?? (error.message.trim() || error.code)));
      });
      request.on('response', (response) => {
        /** @type {Buffer[]} */
        const chunks = [];
        let length = 0;
        response.on('error', () => fail(new Error('the connection broke')));
        response.on('data', (chunk) => {
          length += chunk.length;
          if (length > MAX_RESPONSE_BYTES) fail(new Error('the response is longer than 4 MiB'));
          else chunks.push(chunk);
        });
        response.on('end', () => {
          clearTimeout(responseTimer);
          resolve({ status: response.statusCode ?? 0, body: parseJson(Buffer.concat(chunks)), sentAt });
        });
      });
      request.end(json);
    });
  }
}

/** @param {import('node:net').Socket} socket */
function limitConnectTime(socket) {
  if (!socket.connecting) return;
  const timer = afterPendingIo(CONNECT_TIMEOUT, () => {
    if (socket.connecting) socket.destroy(new Error(`no connection within ${CONNECT_TIMEOUT / 1000} s`));
  });
  socket.once('lookup', () => timer.refresh());
  socket.once('connect', () => clearTimeout(timer));
}

/**
 * After a blocked event loop, timers run before sockets are read. This timer lets the sockets have their turn first.
 * @param {number} delay
 * @param {() => void} callback
 */
function afterPendingIo(delay, callback) {
  return setTimeout(() => setImmediate(callback), delay).unref();
}

/** @param {Buffer} bytes */
function parseJson(bytes) {
  try {
    return JSON.parse(bytes.toString());
  } catch {
    return undefined;
  }
}

module.exports = { Endpoint };

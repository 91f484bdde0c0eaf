'use strict';

const { Instant } = require('../stream/instant.js');
const { ClosedWhileIdle, Connection } = require('./connection.js');
const { ResponseParser } = require('./parser.js');
const { parseObject } = require('./responses.js');

/** @import { Credentials } from '../stream/connection.js' */
/** @import { Exchange } from './connection.js' */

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

/** Sends requests to one address, on keep-alive connections. */
class Endpoint {
  /** @type {Set<Connection>} */
  #open = new Set();
  /** @type {Connection[]} The most recently used is last. */
  #idle = [];
  #tls;
  #path;
  #headers;

  /**
   * @param {URL} streamUrl
   * @param {Credentials} credentials
   */
  constructor(streamUrl, { auth, tls }) {
    this.streamUrl = streamUrl;
    this.#tls = tls;
    this.#path = streamUrl.pathname;
    const authorization = `Authorization: Basic ${Buffer.from(auth).toString('base64')}`;
    this.#headers = [`Host: ${streamUrl.host}`, authorization, 'Content-Type: application/json'].join('\r\n');
  }

  /**
   * Never rejects.
   * @param {string} action The path below `/follow`.
   * @param {string} json
   * @param {number} timeout In milliseconds.
   * @param {boolean} isBackground Whether the process may exit meanwhile.
   * @param {Exchange['isAbandoned']} [isAbandoned]
   * @returns {Promise<Response>}
   */
  post(action, json, timeout, isBackground = false, isAbandoned = undefined) {
    const head = `POST ${this.#path}/${action} HTTP/1.1\r\n${this.#headers}`;
    const request = `${head}\r\nContent-Length: ${Buffer.byteLength(json)}\r\n\r\n${json}`;
    const sentAt = new Instant();

    return new Promise((resolve) => {
      /** @param {Error} error */
      const fail = (error) => resolve({ status: 0, body: null, text: error.message, sentAt });
      /** @type {Exchange['onEnd']} */
      const onEnd = (connection, result) => {
        if (result instanceof ResponseParser) {
          if (result.isReusable) this.#keep(connection, sentAt);
          const { status, text } = result;
          resolve({ status, body: parseObject(text), text, sentAt });
          return;
        }
        // The idle connections have probably met the same fate.
        this.closeIdle();
        if (result instanceof ClosedWhileIdle) this.#connect(exchange, fail);
        else fail(result);
      };

      const exchange = { request, timeout, isBackground, isAbandoned, onEnd };
      while (this.#idle.length > 0 && sentAt.monotonic - this.#idle[0].usedAt >= IDLE_TIMEOUT) this.#idle[0].close();
      const connection = this.#idle.pop();
      if (connection) connection.reuse(exchange);
      else this.#connect(exchange, fail);
    });
  }

  /** A load balancer can then choose another node for the next request. */
  closeIdle() {
    for (const connection of this.#idle.splice(0)) connection.close();
  }

  /** Ends the running requests. */
  closeBusy() {
    // A failed request would also close the idle connections.
    const idle = this.#idle.splice(0);
    for (const connection of this.#open) {
      if (!idle.includes(connection)) connection.close();
    }
    this.#idle = idle;
  }

  /**
   * @param {Exchange} exchange
   * @param {(error: Error) => void} fail Gets the error for invalid TLS options.
   */
  #connect(exchange, fail) {
    try {
      this.#open.add(new Connection(this.streamUrl, this.#tls, exchange, this.#forget));
    } catch (error) {
      fail(/** @type {Error} */ (error));
    }
  }

  /**
   * @param {Connection} connection
   * @param {Instant} usedAt
   */
  #keep(connection, usedAt) {
    connection.usedAt = usedAt.monotonic;
    if (this.#idle.push(connection) > MAX_IDLE_CONNECTIONS) this.#idle[0].close();
  }

  /** @param {Connection} connection */
  #forget = (connection) => {
    this.#open.delete(connection);
    this.#idle = this.#idle.filter((other) => other !== connection);
  };
}

module.exports = { Endpoint };

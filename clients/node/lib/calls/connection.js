'use strict';

const { net, performance, tls } = require('../builtins.js');
const { describeSocketError } = require('../errors.js');
const { ResponseParser } = require('./parser.js');

/** @import { TlsOptions } from '../../types/index.js' */

/**
 * @typedef {object} Exchange
 * @property {string} request
 * @property {number} timeout It starts when the connection is established.
 * @property {boolean} isBackground Whether the process may exit meanwhile.
 * @property {() => boolean} [isAbandoned] Whether to stop waiting before the timeout.
 * @property {(connection: Connection, result: ResponseParser | Error) => void} onEnd
 */

// All times are in milliseconds.
/** A name lookup waits for the thread pool, which the service may keep busy. */
const LOOKUP_TIMEOUT = 10_000;
const CONNECT_TIMEOUT = 1000;
/** A request that can be abandoned waits at least this long, and then checks at the interval whether it is. */
const MIN_WAIT = 3000;
const CHECK_INTERVAL = 250;
/** All connections read into this buffer, and copy the bytes at once. */
const READ_BUFFER = Buffer.alloc(64 << 10);

class ClosedWhileIdle extends Error {}

/** A keep-alive connection for one request at a time. `node:http` would make a miss about twice as expensive. */
class Connection {
  /** When the last request was sent, on the monotonic clock. */
  usedAt = 0;
  #socket;
  #onClose;
  /** @type {Exchange | undefined} */
  #exchange;
  /** @type {ResponseParser | undefined} Set from the first to the last byte of a response. */
  #parser;
  /** @type {NodeJS.Timeout | undefined} Only this timer keeps the process alive. */
  #timer;
  #isReused = false;

  /**
   * @param {URL} url
   * @param {TlsOptions | undefined} tlsOptions
   * @param {Exchange} first
   * @param {(connection: Connection) => void} onClose
   */
  constructor(url, tlsOptions, first, onClose) {
    const host = url.hostname.replace(/^\[|\]$/g, '');
    const isTls = url.protocol === 'https:';
    const onread = { buffer: READ_BUFFER, callback: (/** @type {number} */ length) => this.#read(length) };
    const options = { host, port: Number(url.port || (isTls ? 443 : 80)), onread };
    const secure = /** @type {object} */ ({ servername: net.isIP(host) ? undefined : host, ...tlsOptions });
    const socket = isTls ? tls.connect({ ...secure, ...options }) : net.connect(options);
    this.#socket = socket.setNoDelay().unref();
    this.#onClose = onClose;
    this.#exchange = first;

    if (net.isIP(host)) this.#limit(CONNECT_TIMEOUT, 'connection');
    else this.#limit(LOOKUP_TIMEOUT, 'result of the name lookup');
    socket.once('lookup', () => this.#limit(CONNECT_TIMEOUT, 'connection'));
    socket.once('connect', () => this.#limit(first.timeout, 'response'));
    socket.once(isTls ? 'secureConnect' : 'connect', () => socket.write(first.request));
    socket.on('error', (error) => this.#onBroken(describeSocketError(error)));
    socket.on('end', () => {
      if (this.#parser?.endsWithConnection) this.#end(this.#parser);
      else this.#onBroken('the connection broke');
    });
  }

  /** @param {Exchange} exchange */
  reuse(exchange) {
    this.#exchange = exchange;
    this.#isReused = true;
    this.#limit(exchange.timeout, 'response');
    this.#socket.write(exchange.request);
  }

  close() {
    this.#end(new Error('the connection was closed'));
  }

  /** @param {number} length */
  #read(length) {
    try {
      if (!this.#exchange) throw new Error('a response has no request');
      this.#parser ??= new ResponseParser();
      if (this.#parser.push(READ_BUFFER.toString('latin1', 0, length))) this.#end(this.#parser);
    } catch (error) {
      this.#end(/** @type {Error} */ (error));
    }
    return true;
  }

  /** @param {string} message */
  #onBroken(message) {
    this.#end(this.#isReused && !this.#parser ? new ClosedWhileIdle(message) : new Error(message));
  }

  /** @param {ResponseParser | Error} result */
  #end(result) {
    const exchange = this.#exchange;
    clearTimeout(this.#timer);
    this.#timer = undefined;
    this.#exchange = undefined;
    this.#parser = undefined;
    if (!(result instanceof ResponseParser && result.isReusable)) {
      this.#socket.destroy();
      this.#onClose(this);
    }
    exchange?.onEnd(this, result);
  }

  /**
   * @param {number} timeout
   * @param {string} awaited
   * @param {number} waited
   */
  #limit(timeout, awaited, waited = 0) {
    if (!this.#exchange) return;
    const { isAbandoned } = this.#exchange;
    const start = performance.now() - waited;
    const delay = isAbandoned ? Math.min(timeout - waited, waited ? CHECK_INTERVAL : MIN_WAIT) : timeout;
    clearTimeout(this.#timer);
    const timer = setTimeout(() => {
      // After a blocked event loop, timers run before sockets are read. So let the socket have its turn first.
      setImmediate(() => {
        if (this.#timer !== timer) return;
        const elapsed = isAbandoned ? Math.min(performance.now() - start, timeout) : timeout;
        if (elapsed < timeout && !isAbandoned?.()) this.#limit(timeout, awaited, elapsed);
        else this.#end(new Error(`no ${awaited} within ${Math.round(elapsed / 1000)} s`));
      });
    }, delay);
    this.#timer = this.#exchange.isBackground ? timer.unref() : timer;
  }
}

module.exports = { ClosedWhileIdle, Connection, LOOKUP_TIMEOUT };

'use strict';

/** @import { StartWatch } from '../adapters/event-streams.js' */

/** Closes a socket as soon as a token that was accepted on it is revoked or expires. */
class Connection {
  /** @type {Map<string, StartWatch>} By token. They are all from the handshake. */
  #watches = new Map();
  /** @type {((startWatch: StartWatch) => void) | undefined} Set while the socket is open. */
  #start;

  /** @param {import('node:stream').Duplex} socket */
  static of(socket) {
    const connection = new Connection();
    if (!socket.destroyed) connection.open(socket, 'close', () => socket.destroy());
    return connection;
  }

  /**
   * @param {import('node:events').EventEmitter} socket
   * @param {string} closeEvent
   * @param {() => void} close
   */
  open(socket, closeEvent, close) {
    // Several gateways can share a socket.
    if (this.#start) return;
    const closed = new AbortController();
    socket.once(closeEvent, () => {
      this.#start = undefined;
      closed.abort();
    });
    this.#start = (startWatch) => {
      startWatch(closed.signal).signal?.addEventListener('abort', () => closed.signal.aborted || close());
    };
    this.#watches.forEach(this.#start);
  }

  /**
   * @param {StartWatch} startWatch
   * @param {string} token
   */
  watch(startWatch, token) {
    if (this.#watches.has(token)) return;
    this.#watches.set(token, startWatch);
    this.#start?.(startWatch);
  }
}

module.exports = { Connection };

'use strict';

const { net, performance } = require('../builtins.js');

/**
 * @typedef {object} Patience
 * @property {number} timeout It starts when the connection is established.
 * @property {boolean} isBackground Whether the process may exit meanwhile.
 * @property {() => boolean} [isAbandoned] Whether to stop waiting before the timeout.
 */

// All times are in milliseconds.
/** A name lookup waits for the thread pool, which the service may keep busy. */
const LOOKUP_TIMEOUT = 10_000;
const CONNECT_TIMEOUT = 1000;
/** A request that can be abandoned waits at least this long, and then checks at the interval whether it is. */
const MIN_WAIT = 3000;
const CHECK_INTERVAL = 250;

/**
 * Limits the name lookup, the connection and the whole response of a new request. Returns a function that stops that.
 * @param {import('node:http').ClientRequest} request
 * @param {Patience} patience
 * @param {(cause: string) => void} onTimeout
 */
function startTimeouts(request, { timeout: responseTimeout, isBackground, isAbandoned }, onTimeout) {
  /** @type {NodeJS.Timeout | undefined} Only this timer keeps the process alive. */
  let current;

  /**
   * @param {number} timeout
   * @param {string} awaited
   */
  const limit = (timeout, awaited, waited = 0) => {
    if (request.destroyed) return;
    const start = performance.now() - waited;
    const delay = isAbandoned ? Math.min(timeout - waited, waited ? CHECK_INTERVAL : MIN_WAIT) : timeout;
    clearTimeout(current);
    const timer = setTimeout(() => {
      // After a blocked event loop, timers run before sockets are read. So let the socket have its turn first.
      setImmediate(() => {
        if (current !== timer) return;
        const elapsed = isAbandoned ? Math.min(performance.now() - start, timeout) : timeout;
        if (elapsed < timeout && !isAbandoned?.()) limit(timeout, awaited, elapsed);
        else onTimeout(`no ${awaited} within ${Math.round(elapsed / 1000)} s`);
      });
    }, delay);
    current = isBackground ? timer.unref() : timer;
  };

  if (request.reusedSocket) limit(responseTimeout, 'response');
  else if (net.isIP(request.host)) limit(CONNECT_TIMEOUT, 'connection');
  else limit(LOOKUP_TIMEOUT, 'result of the name lookup');

  request.on('socket', (socket) => {
    socket.unref();
    if (request.reusedSocket) return;
    socket.once('lookup', () => limit(CONNECT_TIMEOUT, 'connection'));
    socket.once('connect', () => limit(responseTimeout, 'response'));
  });

  return () => {
    clearTimeout(current);
    current = undefined;
  };
}

module.exports = { LOOKUP_TIMEOUT, startTimeouts };

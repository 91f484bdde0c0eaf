'use strict';

// Checks the handshakes of gateways. NestJS guards only their messages, so anybody could listen to their broadcasts.
//
// This is not a WebSocket adapter, because a service has only one, and forgetting ours would leave the gateways open.

const { http } = require('../builtins.js');
const { Refused, invalidArgument } = require('../errors.js');
const { recall, remember, toRequest } = require('./calls.js');
const { findRejection } = require('./checks.js');
const { Connection } = require('./connection.js');
const { loadCommon, metadata } = require('./framework.js');
const { rulesOf } = require('./rules.js');

/** @import { Call } from './calls.js' */
/** @import { Check } from './checks.js' */
/** @typedef {(call: Call) => Promise<Refused | undefined>} Judge */

const SERVER_PROPERTY = 'authmeshServer';

/** @type {WeakMap<object, Check[]>} By instance, because the applications of a process share the classes. */
const HANDSHAKE_CHECKS = new WeakMap();

/**
 * Does what `@WebSocketServer()` on a setter does, which gets the server before its first client.
 * @param {Function} type
 */
function interceptServer({ prototype }) {
  if (SERVER_PROPERTY in prototype) return;
  /** @type {WeakMap<object, Set<Function>>} A request-scoped gateway gets its server again for each client. */
  const typesByServer = new WeakMap();
  metadata.defineMetadata('websockets:is_socket', true, prototype, SERVER_PROPERTY);
  Object.defineProperty(prototype, SERVER_PROPERTY, {
    enumerable: true,
    set(server) {
      const types = typesByServer.get(server) ?? new Set();
      if (!types.has(this.constructor)) protect(this, server);
      typesByServer.set(server, types.add(this.constructor));
    },
  });
}

/**
 * Until this call, a protected gateway rejects every client.
 * @param {object} gateway
 * @param {Check[]} checks
 */
function openGateway(gateway, checks) {
  HANDSHAKE_CHECKS.set(gateway, checks);
}

/**
 * @param {object} gateway
 * @param {any} server
 */
function protect(gateway, server) {
  const { name } = gateway.constructor;
  const isPublic = rulesOf(gateway.constructor)?.length === 0;

  /** @type {Judge} */
  const judge = async (call) => {
    const checks = isPublic ? [] : HANDSHAKE_CHECKS.get(gateway);
    try {
      if (checks) return (await findRejection(checks, call))?.cause;
    } catch (error) {
      new (loadCommon().Logger)(name).error(error);
    }
    return new Refused('unavailable');
  };

  if (!isPublic && recoversState(server)) {
    throw invalidArgument(`${name}: turn off connectionStateRecovery, which sends missed events before any check`);
  }
  if (server?.handleUpgrade) protectWs(server, judge);
  else if (server?.use && server.sockets) protectSocketIo(server, judge);
  else if (!isPublic)
    throw invalidArgument(`${name} uses neither socket.io nor ws: mark it @Public(), and call mesh.verify`);
}

/**
 * @param {any} server
 * @param {Judge} judge
 */
function protectWs(server, judge) {
  const handleUpgrade = server.handleUpgrade.bind(server);
  /** @type {(request: any, socket: import('node:stream').Duplex, head: Buffer, done: Function) => Promise<void>} */
  server.handleUpgrade = async (request, socket, head, done) => {
    socket.on('error', () => socket.destroy());
    const call = remember(request, () => ({ request, response: Connection.of(socket) }));
    const refused = await judge(call);
    if (refused) {
      rejectUpgrade(socket, refused);
      return;
    }

    try {
      handleUpgrade(request, socket, head, (/** @type {object} */ client) => {
        remember(client, () => call);
        done(client, request);
      });
    } catch (error) {
      // NestJS can no longer catch it, and an unhandled rejection would end the process.
      new (loadCommon().Logger)('authmesh').error(error);
      socket.destroy();
    }
  };
}

/**
 * @param {import('node:stream').Duplex} socket
 * @param {Refused} refused
 */
function rejectUpgrade(socket, refused) {
  const headers = Object.entries(refused.headers).map(([name, value]) => `${name}: ${value}\r\n`);
  const statusLine = `HTTP/1.1 ${refused.status} ${http.STATUS_CODES[refused.status]}`;
  socket.end(`${statusLine}\r\n${headers.join('')}\r\n`, () => socket.destroy());
}

/**
 * @param {any} namespace
 * @param {Judge} judge
 */
function protectSocketIo(namespace, judge) {
  namespace.use(async (/** @type {any} */ socket, /** @type {(error?: Error) => void} */ next) => {
    const { headers, auth } = socket.handshake;
    const call = remember(socket, () => ({ request: toRequest(headers, auth?.token), response: new Connection() }));
    const refused = await judge(call);
    if (call.request.claims) socket.data.claims = call.request.claims;
    next(refused && new Error(refused.reason));
  });
  // A socket that a later middleware rejects emits no event, so its watch must not start before this.
  namespace.on('connection', (/** @type {any} */ socket) => {
    if (socket.connected) recall(socket).response?.open(socket, 'disconnect', () => closeSocketIo(socket));
  });
}

/**
 * A client reconnects with its newest token after a closed transport, but not after `disconnect`.
 * @param {any} socket
 */
function closeSocketIo(socket) {
  // A recovery would restore the rooms that the token has opened.
  if (recoversState(socket.nsp)) socket.disconnect(true);
  // Without `true`, the socket would wait for the client's next poll.
  else socket.conn.close(true);
}

/** @param {any} server A server or a namespace. */
function recoversState(server) {
  return Boolean((server?.server ?? server)?._opts?.connectionStateRecovery);
}

module.exports = { interceptServer, openGateway };

'use strict';

// Presents each kind of execution context as a request with headers.

const { stripBearer } = require('../arguments.js');
const { invalidArgument } = require('../errors.js');
const { Connection } = require('./connection.js');

/** @import { Request } from '../adapters/guard.js' */
/** @import { Check } from './checks.js' */

/**
 * @typedef {object} ExecutionContext
 * @property {() => string} getType
 * @property {() => Function} getClass
 * @property {() => Function} getHandler
 * @property {() => any[]} getArgs
 * @property {() => { getRequest(): any, getResponse(): any }} switchToHttp
 */

/**
 * @typedef {object} Call
 * @property {Request} request
 * @property {any} [response] That of Express or Fastify, or a `Connection`.
 * @property {Map<Check, ReturnType<Check>>} [results] Set if the handlers of the request can share their results.
 */

/** @type {WeakMap<object, Call>} By request, client or message. */
const CALLS = new WeakMap();

/**
 * @param {ExecutionContext} context
 * @param {(data: any, context: any) => unknown} [messageToken]
 * @returns {Call}
 */
function callOf(context, messageToken) {
  const type = context.getType();
  if (type === 'http') {
    const http = context.switchToHttp();
    return { request: http.getRequest(), response: http.getResponse() };
  }
  const args = context.getArgs();
  // The last two arguments are the same for a reference resolver, which has one less.
  if (type === 'graphql') return graphqlCall(args.at(-2), args.at(-1));
  if (type === 'ws') return recall(args[0]);
  const message = args.find((argument) => typeof argument === 'object' && argument) ?? {};
  if (messageToken) {
    const request = toRequest({}, messageToken(args[0], args[1]));
    // An event can have several handlers, and one must not discard the claims that another is about to read.
    if (recall(message).request.headers.authorization !== request.headers.authorization)
      CALLS.set(message, { request });
  }
  return recall(message);
}

/**
 * An unknown owner has no token.
 * @param {object} owner
 * @returns {Call}
 */
function recall(owner) {
  return CALLS.get(owner) ?? { request: toRequest({}) };
}

/**
 * @param {any} context With graphql-ws, Apollo's `req` describes the connection. Mercurius has `request` there.
 * @param {any} info
 */
function graphqlCall(context, info) {
  const request = context.req?.extra?.request ?? context.req ?? context.request;
  const raw = request?.raw ?? request;

  if (raw?.upgrade === true) {
    // All operations of a connection share this call. It has no `results`, so that each one checks the token again.
    return remember(request, () => {
      // graphql-ws has `connectionParams`, in `req` or in the context itself. Mercurius has `_connectionInit`.
      const parameters = context.req?.connectionParams ?? context.connectionParams ?? context._connectionInit;
      const token = parameters?.authorization ?? parameters?.Authorization;
      return { request: toRequest(request.headers, token), response: Connection.of(raw.socket) };
    });
  }

  // Express links the response to its request, and Mercurius has `reply`. A custom context may have `res`.
  const response = request?.res ?? context.reply ?? context.res;
  // Without its connection, a subscription would outlast a sign-out.
  if (!request?.headers || (info?.operation?.operation === 'subscription' && !raw.socket)) {
    throw invalidArgument("the GraphQL context lacks the request: do not replace the driver's own req");
  }
  return remember(request, () => ({ request, response, results: new Map() }));
}

/**
 * @param {object} owner
 * @param {() => Call} create
 */
function remember(owner, create) {
  const call = CALLS.get(owner) ?? create();
  CALLS.set(owner, call);
  return call;
}

/**
 * Its method is GET, which gets no grace period after the token's expiry.
 * @param {Request['headers']} headers
 * @param {unknown} [token] Replaces `Authorization`. A client can send any value here.
 * @returns {Request}
 */
function toRequest(headers, token) {
  const authorization = typeof token === 'string' && token ? `Bearer ${stripBearer(token)}` : headers.authorization;
  return { method: 'GET', headers: { ...headers, authorization } };
}

module.exports = { callOf, recall, remember, toRequest };

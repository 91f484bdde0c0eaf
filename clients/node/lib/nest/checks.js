'use strict';

// Runs the shared guard on a call, and turns a rejection into the exception of its transport.

const { guardEventStream } = require('../adapters/event-streams.js');
const { createGuard } = require('../adapters/guard.js');
const { callOf } = require('./calls.js');
const { Connection } = require('./connection.js');
const { loadCommon, loadTransportException } = require('./framework.js');

/** @import { AdapterMesh, GuardOptions } from '../../types/index.js' */
/** @import { GuardStream, Rejection } from '../adapters/guard.js' */
/** @import { Call, ExecutionContext } from './calls.js' */
/** @typedef {(call: Call) => Promise<Rejection | undefined>} Check */

/** @type {Record<number, { exception: string, grpcCode: number }>} */
const STATUSES = {
  401: { exception: 'UnauthorizedException', grpcCode: 16 },
  403: { exception: 'ForbiddenException', grpcCode: 7 },
  503: { exception: 'ServiceUnavailableException', grpcCode: 14 },
};

/** @type {GuardStream} */
function guardStream(response, startWatch, token) {
  if (response instanceof Connection) response.watch(startWatch, token);
  else guardEventStream(response, startWatch);
}

/**
 * @param {AdapterMesh} mesh
 * @param {GuardOptions} [options]
 * @returns {Check}
 */
function createCheck(mesh, options) {
  const guard = createGuard((_, rejection, next) => next({ rejection }), mesh, options, guardStream);
  return ({ request, response }) =>
    new Promise((resolve, reject) => {
      guard(request, response, (error) => (error && !error.rejection ? reject(error) : resolve(error?.rejection)));
    });
}

/**
 * @param {Check[]} checks
 * @param {Call} call
 */
async function findRejection(checks, call) {
  for (const check of checks) {
    const result = call.results?.get(check) ?? check(call);
    call.results?.set(check, result);
    const rejection = await result;
    if (rejection) return rejection;
  }
  return undefined;
}

/**
 * Resolves to true, or throws.
 * @param {Check[]} checks
 * @param {ExecutionContext} context
 * @param {Parameters<typeof callOf>[1]} [messageToken]
 */
async function runChecks(checks, context, messageToken) {
  const call = callOf(context, messageToken);
  const rejection = await findRejection(checks, call);
  if (!rejection) return true;
  const { status, headers, body, cause } = rejection;
  const { exception, grpcCode } = STATUSES[status];
  const [type, HttpException] = [context.getType(), loadCommon()[exception]];
  if (type === 'http') {
    for (const [name, value] of Object.entries(headers)) call.response.header(name, value);
    throw new HttpException(body, { cause });
  }
  const details = { statusCode: status, error: body.error, message: body.error_description };
  const Exception = loadTransportException(type) ?? HttpException;
  throw Object.defineProperty(new Exception(type === 'rpc' ? { ...details, code: grpcCode } : details), 'cause', {
    value: cause,
  });
}

module.exports = { createCheck, findRejection, runChecks };

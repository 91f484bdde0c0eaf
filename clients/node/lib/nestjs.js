'use strict';

const { createGuard } = require('./adapters/guard.js');
const { rejectMisuse } = require('./adapters/misuse.js');
const { invalidArgument } = require('./errors.js');

/** @import { SendRejection } from './adapters/guard.js' */

/** @type {typeof import('../types/nestjs.js').requireToken} */
const requireToken = rejectMisuse((mesh, options) => {
  // Loaded late, because `require` can fail for an ES module that the service is still importing.
  // @ts-expect-error: only the service has NestJS installed.
  const { ForbiddenException, ServiceUnavailableException, UnauthorizedException } = require('@nestjs/common');
  /** @type {SendRejection<{ header(name: string, value: string): unknown }>} */
  const sendRejection = (response, { status, headers, body, cause }, next) => {
    for (const [name, value] of Object.entries(headers)) response.header(name, value);
    const Exception = { 401: UnauthorizedException, 403: ForbiddenException }[status] ?? ServiceUnavailableException;
    next(new Exception(body, { cause }));
  };
  const guard = createGuard(sendRejection, mesh, options);
  /** @type {import('../types/nestjs.js').Guard['canActivate']} */
  const canActivate = (context) =>
    new Promise((resolve, reject) => {
      const type = context.getType();
      if (type !== 'http') throw invalidArgument(`the guard protects only HTTP routes: for ${type}, call mesh.verify`);
      const http = context.switchToHttp();
      const request = /** @type {any} */ (http.getRequest());
      guard(request, /** @type {any} */ (http.getResponse()), (error) => (error ? reject(error) : resolve(true)));
    });
  // The guard is a class, because `consumer.apply` of NestJS 11 drops an object without looking at it.
  class TokenGuard {
    static canActivate = canActivate;
    /** @param {import('../types/nestjs.js').Context} context */
    canActivate(context) {
      return TokenGuard.canActivate(context);
    }
  }
  rejectMisuse(TokenGuard.prototype);
  return rejectMisuse(TokenGuard);
});

module.exports = { requireToken };

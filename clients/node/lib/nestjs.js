'use strict';

const { rejectMisuse } = require('./adapters/misuse.js');
const { invalidArgument } = require('./errors.js');
const { createCheck, runChecks } = require('./nest/checks.js');
const { Public, RequireToken, TokenClaims } = require('./nest/decorators.js');
const { AuthmeshGuard } = require('./nest/guard.js');
const { AuthmeshModule } = require('./nest/module.js');

/** @type {typeof import('../types/nestjs.js').requireToken} */
const requireToken = rejectMisuse((mesh, options) => {
  const checks = [createCheck(mesh, options)];
  /** @param {any} context */
  const canActivate = (context) => {
    const type = context.getType();
    if (type === 'http') return runChecks(checks, context);
    return Promise.reject(invalidArgument(`this guard protects only HTTP routes: for ${type}, use AuthmeshModule`));
  };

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

module.exports = { AuthmeshGuard, AuthmeshModule, Public, RequireToken, TokenClaims, requireToken };

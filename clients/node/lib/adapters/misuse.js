'use strict';

const { invalidArgument } = require('../errors.js');

const NESTJS_METHODS = ['canActivate', 'use', 'intercept', 'transform', 'catch'];
const ADVICE = 'in NestJS, pass requireToken(mesh) from authmesh/nestjs to @UseGuards or app.useGlobalGuards';

/**
 * NestJS skips a guard, interceptor, pipe or filter that lacks its method, which leaves the routes open. It looks the
 * method up at the start, so this makes the lookup of each missing one throw.
 * @template {object} T
 * @param {T} target
 */
function rejectMisuse(target) {
  for (const method of NESTJS_METHODS.filter((name) => !(name in target))) {
    Object.defineProperty(target, method, {
      get() {
        throw invalidArgument(ADVICE);
      },
    });
  }
  return target;
}

module.exports = { rejectMisuse };

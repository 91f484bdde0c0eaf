'use strict';

const { GUARD_OPTIONS } = require('../adapters/guard.js');
const { rejectMisuse } = require('../adapters/misuse.js');
const { rejectUnknownOptions } = require('../arguments.js');
const { invalidArgument } = require('../errors.js');
const { callOf } = require('./calls.js');
const { loadCommon } = require('./framework.js');
const { injectableGuard } = require('./guard.js');
const { addRule } = require('./rules.js');

/** @type {typeof import('../../types/nestjs.js').Public} */
const Public = () => createDecorator('public');

/** @type {typeof import('../../types/nestjs.js').RequireToken} */
const RequireToken = rejectMisuse((options = {}) => {
  rejectUnknownOptions(options, GUARD_OPTIONS);
  return createDecorator(options);
});

/** @type {typeof import('../../types/nestjs.js').TokenClaims} */
const TokenClaims = (...args) => loadCommon().createParamDecorator(readClaims)(...args);

/** @param {import('./rules.js').Rule} rule */
function createDecorator(rule) {
  /** @type {(target: object, key?: string | symbol, descriptor?: PropertyDescriptor) => void} */
  const decorate = (target, key, descriptor) => {
    const decorated = key === undefined ? target : descriptor?.value;
    if (typeof decorated !== 'function') throw invalidArgument('put @Public and @RequireToken on a class or a method');
    addRule(decorated, rule);
    // A global guard misses the microservices of a hybrid application, and gateways before NestJS 12.
    if (rule !== 'public') loadCommon().UseGuards(injectableGuard())(target, key, descriptor);
  };
  return rejectMisuse(decorate);
}

/**
 * @param {string | undefined} name
 * @param {import('./calls.js').ExecutionContext} context
 */
function readClaims(name, context) {
  const { claims } = callOf(context).request;
  return name === undefined ? claims : claims?.[name];
}

module.exports = { Public, RequireToken, TokenClaims };

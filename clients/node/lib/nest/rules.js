'use strict';

// What `@Public` and `@RequireToken` say about a handler.

const { GUARD_OPTIONS } = require('../adapters/guard.js');
const { REQUIREMENTS } = require('../arguments.js');
const { invalidArgument } = require('../errors.js');
const { metadata } = require('./framework.js');

/** @import { GuardOptions } from '../../types/index.js' */
/** @typedef {GuardOptions | 'public'} Rule */

const RULES = 'authmesh:rules';
/** The options that say how a token is checked, and not who may pass. */
const SETTINGS = GUARD_OPTIONS.filter((name) => !['optional', ...REQUIREMENTS].includes(name));

/**
 * @param {Function} target A class or a method.
 * @param {Rule} rule
 */
function addRule(target, rule) {
  const rules = [...(metadata.getOwnMetadata(RULES, target) ?? []), rule];
  if (rules.includes('public') && rules.some((other) => other !== 'public')) {
    throw invalidArgument(`${target.name} has both @Public() and @RequireToken(): remove one`);
  }
  metadata.defineMetadata(RULES, rules, target);
}

/**
 * The rules of a method, its class and the base classes, in this order, up to the first `@Public`.
 * That of a base class counts only for the handlers that this class has, so that a subclass opens nothing by accident.
 * @param {Function} type
 * @param {Function} [handler]
 * @returns {GuardOptions[] | undefined} Empty for a public handler, and `undefined` if there is no decorator.
 */
function rulesOf(type, handler) {
  const rules = [...((handler && metadata.getOwnMetadata(RULES, handler)) ?? [])];
  for (let base = type; base; base = Object.getPrototypeOf(base)) {
    const own = metadata.getOwnMetadata(RULES, base) ?? [];
    if (base === type || !own.includes('public') || (handler && hasMethod(base, handler))) rules.push(...own);
  }

  if (rules.includes('public')) return rules.slice(0, rules.indexOf('public'));
  return rules.length > 0 ? rules : undefined;
}

/**
 * Compares the functions, because a decorator can replace a method with one of another name.
 * @param {Function} type
 * @param {Function} method
 */
function hasMethod(type, method) {
  for (let owner = type.prototype; owner; owner = Object.getPrototypeOf(owner)) {
    if (Object.values(Object.getOwnPropertyDescriptors(owner)).some(({ value }) => value === method)) return true;
  }
  return false;
}

/**
 * Gives all rules the nearest value of each setting, so that they judge the same token.
 * @param {GuardOptions[]} rules
 * @param {GuardOptions} defaults
 * @returns {GuardOptions[]}
 */
function shareSettings(rules, defaults) {
  const settings = Object.assign({}, ...[...rules, defaults].reverse().map((options) => pick(options, SETTINGS)));
  return rules.map((rule) => ({ ...pick(rule, GUARD_OPTIONS), ...settings }));
}

/**
 * Keeps inherited options, such as the getters of a class. A setting of `undefined` must not undo a stricter one.
 * @param {any} options
 * @param {string[]} names
 * @returns {any}
 */
function pick(options, names) {
  const isUnset = (/** @type {string} */ name) => SETTINGS.includes(name) && options[name] === undefined;
  const given = names.filter((name) => name in options && (name === 'verify' || !isUnset(name)));
  return Object.fromEntries(given.map((name) => [name, options[name]]));
}

module.exports = { SETTINGS, addRule, pick, rulesOf, shareSettings };

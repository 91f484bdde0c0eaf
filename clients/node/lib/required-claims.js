'use strict';

// The options `rolesAll`, `rolesAny`, `claims` and `claimsAll`. They match as on the routes of a node.

const { Refused, invalidArgument } = require('./errors.js');

/** @import { VerifyOptions } from '../types/index.js' */
/** @typedef {{ name: string, anyOf: string[] }} Requirement A token must meet all requirements. */

/**
 * @param {VerifyOptions} options
 * @returns {Requirement[]}
 */
function parseRequirements({ rolesAll, rolesAny, claims, claimsAll }) {
  const requirements = [];
  if (rolesAll !== undefined) requirements.push(...allOf('roles', rolesAll, 'rolesAll'));
  if (rolesAny !== undefined) requirements.push(anyOf('roles', rolesAny, 'rolesAny'));
  for (const [name, values] of entriesOf(claims, 'claims')) requirements.push(anyOf(name, values, `claims.${name}`));
  for (const [name, values] of entriesOf(claimsAll, 'claimsAll')) {
    requirements.push(...allOf(name, values, `claimsAll.${name}`));
  }
  return requirements;
}

/**
 * Accepts only a plain object, because `Object.entries` would miss the content of a `Map` or of a prototype.
 * @param {unknown} object
 * @param {string} option
 */
function entriesOf(object, option) {
  if (object === undefined) return [];
  if (typeof object === 'object' && object) {
    const prototype = Object.getPrototypeOf(object);
    if (!prototype || Object.hasOwn(prototype, 'isPrototypeOf')) return Object.entries(object);
  }
  throw invalidArgument(`${option} must be a plain object, such as { tenant: 'acme' }`);
}

/** @type {(name: string, values: unknown, option: string) => Requirement[]} */
const allOf = (name, values, option) => toList(values, option).map((value) => anyOf(name, [value], option));

/** @type {(name: string, values: unknown, option: string) => Requirement} */
const anyOf = (name, values, option) => {
  const list = toList(values, option);
  if (!list.every(isScalar)) throw invalidArgument(`the values of ${option} must be strings, numbers or booleans`);
  return { name, anyOf: list.map(String) };
};

/**
 * @param {unknown} values
 * @param {string} option
 */
function toList(values, option) {
  const list = Array.isArray(values) ? [...values] : [values];
  if (list.length === 0) throw invalidArgument(`${option} is empty: give it a value, or omit it to require nothing`);
  return list;
}

/**
 * Excludes large numbers, because parsing may have rounded them.
 * @param {unknown} value
 */
function isScalar(value) {
  if (typeof value === 'number') return Math.abs(value) <= Number.MAX_SAFE_INTEGER;
  return typeof value === 'string' || typeof value === 'boolean' || typeof value === 'bigint';
}

/**
 * @param {any} claim
 * @param {string} value
 */
function matches(claim, value) {
  if (typeof claim !== 'object' || claim === null) return isScalar(claim) && String(claim) === value;
  if (!Array.isArray(claim)) return Object.hasOwn(claim, value) && (claim[value] ?? false) !== false;
  if (claim.includes(value)) return true;
  const isFlat = claim.every((element) => typeof element !== 'object' || element === null);
  return isFlat && claim.some((element) => isScalar(element) && String(element) === value);
}

/**
 * @param {Requirement[]} requirements
 * @param {Record<string, unknown>} claims
 * @param {Record<string, unknown>} [named] The node's named claims that a claim of the token itself hides.
 */
function requireClaims(requirements, claims, named) {
  for (const { name, anyOf } of requirements) {
    const source = named && Object.hasOwn(named, name) ? named : claims;
    if (!Object.hasOwn(source, name) || !anyOf.some((value) => matches(source[name], value))) {
      throw new Refused('insufficient_scope', { reasonCode: 'insufficient_claims', detail: name });
    }
  }
}

module.exports = { entriesOf, parseRequirements, requireClaims };

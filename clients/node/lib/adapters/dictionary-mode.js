'use strict';

const HAS_OLD_V8 = Number.parseInt(process.versions.node, 10) <= 22;

/**
 * Express replaces the prototypes of a request and its response. V8 then builds a new hidden class for each property
 * that is added to them, which costs more than the cache lookup, and defeats the inline caches of all later code.
 * Deleting an early property turns an object into a hash table, which has neither cost.
 *
 * Without Express, and in Node.js 24, all requests share their hidden classes, and a hash table would be slower.
 * @param {any} request
 * @param {any} response
 */
function useDictionaryModeInExpress(request, response) {
  if (!HAS_OLD_V8 || !response || request.res !== response) return;
  redefine(request, 'httpVersion');
  redefine(response, 'sendDate');
}

/**
 * @param {Record<string, unknown>} object
 * @param {string} name
 */
function redefine(object, name) {
  if (!Object.hasOwn(object, name)) return;
  const value = Reflect.get(object, name);
  if (Reflect.deleteProperty(object, name)) object[name] = value;
}

module.exports = { useDictionaryModeInExpress };

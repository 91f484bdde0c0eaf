'use strict';

// Stops the start of an application with a handler that NestJS would run without the guard.
//
// NestJS skips a global guard in the microservices of a hybrid application, in GraphQL's field resolvers, and in
// gateways before version 12. Rejecting such messages at run time would go unnoticed, because an event has no reply.
// NestJS does not document the metadata keys, so `cargo xtask frameworks` tests them with the real packages.

const { invalidArgument } = require('../errors.js');
const { loadCore, metadata } = require('./framework.js');
const { interceptServer, openGateway } = require('./gateways.js');
const { rulesOf } = require('./rules.js');

/** @import { AuthmeshGuard } from './guard.js' */
/** @typedef {{ token: unknown, metatype?: Function | null, instance?: any }} Provider */

// The keys of NestJS's optional packages.
const GATEWAY = 'websockets:is_gateway';
const GATEWAY_HANDLER = 'websockets:message_mapping';
const MESSAGE_HANDLER = 'microservices:handler_type';
const FIELD_RESOLVER = 'graphql:resolve_property';
const REFERENCE_RESOLVER = 'graphql:resolve_reference';
const GRAPHQL_OPTIONS = 'GqlModuleOptions';

class Startup {
  #guard;
  /** @type {Provider[]} */
  #providers;

  /**
   * Gateways and microservices can listen before the first lifecycle hook, so they are inspected here.
   * @param {AuthmeshGuard} guard
   * @param {{ getControllers(): Provider[], getProviders(): Provider[] }} discovery
   */
  constructor(guard, discovery) {
    this.#guard = guard;
    this.#providers = [...discovery.getControllers(), ...discovery.getProviders()];

    const unmarked = [];
    for (const { metatype: type } of this.#providers) {
      if (!type?.prototype) continue;
      if (metadata.getMetadata(GATEWAY, type)) {
        rejectProtectedHooks(type);
        if (rulesOf(type)) interceptServer(type);
        else unmarked.push(type.name);
      }

      for (const [name, method] of methodsOf(type)) {
        // Invalid options must throw now, and not at the first request.
        if (rulesOf(type, method)) guard.checksOf(type, method);
        else if (metadata.getMetadata(MESSAGE_HANDLER, method)) unmarked.push(name);
      }
    }

    if (unmarked.length > 0) {
      throw invalidArgument(
        `put @RequireToken() or @Public() on each gateway and message handler: ${unmarked.join(', ')}`,
      );
    }
  }

  onModuleInit() {
    const graphqlOptions = this.#providers.flatMap(({ token, instance }) =>
      token === GRAPHQL_OPTIONS ? instance : [],
    );
    // The hook of a global module runs before that of `GraphQLModule`.
    graphqlOptions.forEach(separateContexts);
    const skipsFields = graphqlOptions.some((options) => !options.fieldResolverEnhancers?.includes('guards'));
    for (const { instance } of this.#providers) {
      const type = instance && Object.getPrototypeOf(instance)?.constructor;
      if (!type?.prototype) continue;
      if (metadata.getMetadata(GATEWAY, type)) openGateway(instance, this.#guard.checksOf(type));
      if (skipsFields) rejectProtectedFields(type);
    }
  }
}

/**
 * No guard runs for a method such as `handleConnection`.
 * @param {Function} gateway
 */
function rejectProtectedHooks(gateway) {
  for (const [name, method] of methodsOf(gateway)) {
    if (rulesOf(method)?.length && !metadata.getMetadata(GATEWAY_HANDLER, method)) {
      throw invalidArgument(`NestJS would not guard ${name}: move @RequireToken() to the class`);
    }
  }
}

/**
 * NestJS 11 stores the first request in a context that requests share, so its token would count for all later ones.
 * @param {{ context?: unknown }} options
 */
function separateContexts(options) {
  const { context } = options;
  if (!context) return;
  options.context = async (/** @type {unknown[]} */ ...args) => {
    const value = typeof context === 'function' ? await context(...args) : context;
    if (!value || typeof value !== 'object' || value.req) return value;
    return Object.assign(Object.create(Object.getPrototypeOf(value)), value);
  };
}

/**
 * A public query or federation's `_entities` can lead to any field.
 * @param {Function} type
 */
function rejectProtectedFields(type) {
  for (const [name, method] of methodsOf(type)) {
    const isField = [FIELD_RESOLVER, REFERENCE_RESOLVER].some((key) => metadata.getMetadata(key, method));
    if (isField && rulesOf(type, method)?.length !== 0) {
      throw invalidArgument(
        `NestJS would not guard ${name}: set fieldResolverEnhancers: ['guards'] in GraphQLModule, or mark it @Public()`,
      );
    }
  }
}

/**
 * @param {Function} type
 * @returns {[name: string, method: Function][]}
 */
function methodsOf({ name, prototype }) {
  /** @type {string[]} */
  const keys = new (loadCore().MetadataScanner)().getAllMethodNames(prototype);
  return keys.map((key) => [`${name}.${key}`, prototype[key]]);
}

module.exports = { Startup };

'use strict';

// The service's own NestJS. It is loaded late, because `require` can fail for an ES module that is still being imported.

// @ts-expect-error: only the service has NestJS installed.
const loadCommon = () => require('@nestjs/common');
// @ts-expect-error: as above.
const loadCore = () => require('@nestjs/core');

/**
 * The class of the exceptions that a transport passes on to its client.
 * @param {string} type The type of an execution context.
 * @returns {(new (body: object) => Error) | undefined}
 */
function loadTransportException(type) {
  try {
    // @ts-expect-error: as above.
    if (type === 'ws') return require('@nestjs/websockets').WsException;
    // @ts-expect-error: as above.
    if (type === 'rpc') return require('@nestjs/microservices').RpcException;
  } catch {
    // Most services lack these packages, which bundlers tolerate only within `try`.
  }
  return undefined;
}

/** NestJS adds these functions to `Reflect`. */
const metadata =
  /** @type {Record<'getMetadata' | 'getOwnMetadata' | 'defineMetadata', (key: string, ...rest: unknown[]) => any>} */ (
    /** @type {unknown} */ (Reflect)
  );

module.exports = { loadCommon, loadCore, loadTransportException, metadata };

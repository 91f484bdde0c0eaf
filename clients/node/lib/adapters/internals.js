'use strict';

/** @import { AdapterMesh, Claims, VerifyOptions } from '../../types/index.js' */
/** @import { Counters } from '../reports/counters.js' */
/** @import { Reporter } from '../stream/reporter.js' */

/**
 * How the middleware has admitted the request of an event stream.
 * @typedef {object} Admission
 * @property {Claims} claims
 * @property {number} grace For how many milliseconds the stream may outlast the token's expiry, or the mesh.
 */

/**
 * What the adapters need from a mesh.
 * @typedef {object} Internals
 * @property {(options: VerifyOptions) => (token: string) => Claims | Promise<Claims>} bind A hit needs no promise.
 * @property {AdapterMesh['check']} check
 * @property {(token: string, signal: AbortSignal, ownClaims?: Claims, admission?: Admission) =>
 *   AbortSignal | undefined} watch With `ownClaims`, the service has verified the token, and no node is called.
 * @property {(token: string) => boolean} [hasOwnWatch] Whether the service watches the token itself.
 * @property {Counters} [counters] If set, `bind` and `check` leave it to the adapter to count rejections.
 * @property {Reporter} [reporter]
 */

/** All copies of the package in a process share this symbol. An incompatible `Internals` needs a new number. */
const INTERNALS = Symbol.for('authmesh.internals.1');

/**
 * @param {AdapterMesh & { [INTERNALS]?: Partial<Internals> }} mesh A user's wrapper or mock has only public methods.
 * @returns {Internals}
 */
function internalsOf(mesh) {
  return {
    bind: (options) => async (token) => mesh.verify(token, options),
    check: (token, claims, whenBlind) => mesh.check(token, claims, whenBlind),
    watch: (token, signal, ownClaims) => (ownClaims ? undefined : mesh.watch?.(token, { signal })),
    ...mesh[INTERNALS],
  };
}

module.exports = { INTERNALS, internalsOf };

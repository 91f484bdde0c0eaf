'use strict';

const { Limiter } = require('./limiter.js');
const { isSignOutResult, isVerifyResult, toFailure } = require('./responses.js');

/** @import { State } from '../stream/state.js' */
/** @import { Endpoint, Response } from './endpoint.js' */
/** @import { Failure } from './responses.js' */

// All times are in milliseconds.
const SHORT_TIMEOUT = 3000;
/** A node may wait 10 s for its provider. */
const LONG_TIMEOUT = 12_000;
/** A node may wait 16 s for the sign-out at the provider. */
const SIGN_OUT_TIMEOUT = 20_000;
const PROBE_INTERVAL = 1000;
const MAX_RUNNING = 16;
const MAX_WAITING = 1000;

/** If nodes fail in different ways, the first of these decides, because it allows the caller the least. */
const PRECEDENCE = /** @type {const} */ (['refused', 'undecided', 'old', 'silent']);
/** @type {Failure} */
const BUSY = { failure: 'busy', cause: 'too many calls are waiting for a node' };
/** @type {Failure} */
const CLOSED = { failure: 'closed', cause: 'the mesh is closed' };

/** Calls the nodes, one after the other, until one has a result. */
class Nodes {
  #endpoints;
  #state;
  #preferred;
  #verifications = new Limiter(MAX_RUNNING, MAX_WAITING);
  #signOuts = new Limiter(MAX_RUNNING, MAX_WAITING);
  /** @type {Failure | undefined} Set if the last call reached no node. */
  #outage;
  #nextProbeAt = 0;

  /**
   * @param {Endpoint[]} endpoints
   * @param {State} state
   */
  constructor(endpoints, state) {
    this.#endpoints = endpoints;
    this.#state = state;
    // A random start spreads the followers over the nodes.
    this.#preferred = Math.floor(Math.random() * endpoints.length);
  }

  /**
   * @param {object} request
   * @param {{ isKnown: boolean, canServeStale: boolean }} token Known tokens go first, so a flood cannot lock them out.
   * @returns {Promise<Response | Failure>}
   */
  async verify(request, { isKnown, canServeStale }) {
    const outage = this.#outageBeforeProbe();
    if (outage) return outage;
    const timeout = canServeStale ? SHORT_TIMEOUT : LONG_TIMEOUT;
    const turn = await this.#verifications.acquire(timeout, isKnown);
    if (turn === 'timeout' && canServeStale) return { failure: 'silent', cause: 'no running call has ended in time' };
    if (turn !== 'acquired') return BUSY;
    try {
      const outageWhileWaiting = this.#outageBeforeProbe();
      if (outageWhileWaiting) return outageWhileWaiting;
      this.#nextProbeAt = performance.now() + PROBE_INTERVAL;
      return await this.#call('verify', request, isVerifyResult, (isLast) => (isLast ? timeout : SHORT_TIMEOUT));
    } finally {
      this.#verifications.release();
    }
  }

  /**
   * @param {string} action
   * @param {object} request
   * @returns {Promise<Response | Failure>}
   */
  async signOut(action, request) {
    if ((await this.#signOuts.acquire(SIGN_OUT_TIMEOUT)) !== 'acquired') return BUSY;
    try {
      return await this.#call(action, request, isSignOutResult, () => SIGN_OUT_TIMEOUT);
    } finally {
      this.#signOuts.release();
    }
  }

  close() {
    for (const endpoint of this.#endpoints) endpoint.close();
  }

  /** Set while neither the stream nor calls reach a node. Only about one request per second then waits for a call. */
  outage() {
    return this.#state.blindTime() >= 0 ? this.#outage : undefined;
  }

  #outageBeforeProbe() {
    if (this.#state.isClosed) return CLOSED;
    return performance.now() < this.#nextProbeAt ? this.outage() : undefined;
  }

  /**
   * @param {string} action
   * @param {object} request
   * @param {(body: unknown) => boolean} isResult
   * @param {(isLastNode: boolean) => number} timeoutFor
   * @returns {Promise<Response | Failure>}
   */
  async #call(action, request, isResult, timeoutFor) {
    const [json, first, count] = [JSON.stringify(request), this.#preferred, this.#endpoints.length];
    /** @type {Failure[]} */
    const failures = [];
    while (failures.length < count && !failures.at(-1)?.isFinal && !this.#state.isClosed) {
      const index = (first + failures.length) % count;
      const endpoint = this.#endpoints[index];
      /** @type {Failure} */
      let failure;
      try {
        const response = await endpoint.post(action, json, timeoutFor(failures.length === count - 1));
        if (response.status === 200 && isResult(response.body)) {
          this.#preferred = index;
          this.#outage = undefined;
          return response;
        }
        failure = toFailure(response);
      } catch (error) {
        failure = { failure: 'silent', cause: /** @type {Error} */ (error).message };
      }
      if (failure.isFinal) this.#preferred = index;
      failures.push({ ...failure, cause: `${endpoint.host}: ${failure.cause}` });
    }
    if (this.#state.isClosed) return CLOSED;
    const failure = PRECEDENCE.find((kind) => failures.some((one) => one.failure === kind)) ?? 'silent';
    const summary = { failure, cause: failures.map(({ cause }) => cause).join('; ') };
    this.#outage = failure === 'silent' ? summary : undefined;
    return summary;
  }
}

module.exports = { Nodes };

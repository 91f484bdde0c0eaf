'use strict';

const { performance } = require('../builtins.js');
const { Call } = require('./call.js');
const { Limiter } = require('./limiter.js');

/** @import { State } from '../stream/state.js' */
/** @import { Endpoint, Response } from './endpoint.js' */
/** @import { Failure } from './responses.js' */
/** @import { Router } from './router.js' */

// All times are in milliseconds.
/** How long a node may wait for its provider in the first request, and in the repeated one. */
const FAST_NODE_TIMEOUT = 50;
const SLOW_NODE_TIMEOUT = 10_000;
const FAST_TIMEOUT = 3000;
const SLOW_TIMEOUT = 12_000;
/** A node may wait 16 s for the provider, and then for the next second. */
const SIGN_OUT_TIMEOUT = 20_000;
const PROBE_INTERVAL = 1000;
const MAX_RUNNING = 16;
const MAX_RUNNING_SLOW = 32;
const MAX_SLOW_POOLS = 16;
const MAX_WAITING = 1000;

/** @type {Failure} */
const BUSY = { failure: 'busy', cause: 'too many calls are waiting for a node' };
/** @type {Failure} */
const CLOSED = { failure: 'closed', cause: 'the mesh is closed' };
/** @type {Failure} */
const STILL_PENDING = { failure: 'provider_failed', cause: 'the node is still waiting for the provider' };

/** Runs calls to the nodes. Sign-outs, quick verifications and those that wait for each issuer have separate limits. */
class Nodes {
  /** @type {string | null} Why verifications will fail until someone corrects the configuration. */
  setupError = null;
  #router;
  #state;
  #signOuts = new Limiter(MAX_RUNNING, MAX_WAITING);
  #fast = new Limiter(MAX_RUNNING, MAX_WAITING);
  /** @type {Map<string, Limiter>} By the issuer that the node waits for. */
  #slow = new Map();
  /** @type {Failure | undefined} Set if the last verification reached no node. */
  #outage;
  /** Infinity while a probe runs. */
  #nextProbeAt = 0;

  /**
   * @param {Router} router
   * @param {State} state
   */
  constructor(router, state) {
    this.#router = router;
    this.#state = state;
  }

  /**
   * @param {string} fields The fields of the request in JSON, without braces.
   * @param {{ isKnown: boolean, isBackground: boolean }} options Known tokens go first, so a flood cannot lock them out.
   * @returns {Promise<Response | Failure>}
   */
  async verify(fields, { isKnown, isBackground }) {
    const outage = this.outage();
    if (outage && performance.now() < this.#nextProbeAt) return outage;
    const isProbe = outage !== undefined;
    if (isProbe) this.#nextProbeAt = Infinity;

    const call = new Call('verify', this.#router, this.#state);
    try {
      for (;;) {
        const isFirst = call.tried.length === 0;
        if (!this.#fast.tryAcquire() && !(await this.#fast.acquire(SLOW_TIMEOUT, isKnown || !isFirst))) {
          return call.usable ?? (isFirst ? this.#outage : undefined) ?? BUSY;
        }
        // The wait for a connection may have outlasted the mesh or the nodes.
        const obstacle = this.#state.isClosed ? CLOSED : isFirst && !isProbe && this.outage();
        if (obstacle) {
          this.#fast.release();
          return obstacle;
        }

        const endpoint = call.nextEndpoint();
        const json = `{${fields},"timeout_ms":${FAST_NODE_TIMEOUT}}`;
        const response = await endpoint.post('verify', json, FAST_TIMEOUT, isBackground);
        this.#fast.release();

        let step = call.receive(endpoint, response);
        if (step === 'wait') {
          this.#outage = undefined;
          const repeated = await this.#repeatSlowly(endpoint, fields, String(response.body.waits_for), isKnown);
          step = 'failure' in repeated ? (call.usable ?? repeated) : call.receive(endpoint, repeated);
        }
        if (step !== 'next') return this.#conclude(step === 'wait' ? STILL_PENDING : step);
      }
    } finally {
      if (isProbe) this.#nextProbeAt = performance.now() + PROBE_INTERVAL;
    }
  }

  /**
   * Also applies the revocations to this process, without waiting for the stream.
   * @param {string} action
   * @param {object} request
   * @returns {Promise<Response | Failure>}
   */
  async signOut(action, request) {
    if (!(await this.#signOuts.acquire(SIGN_OUT_TIMEOUT))) return BUSY;

    const call = new Call('sign_out', this.#router, this.#state);
    // Only the stream tells a frozen node from one that waits for the provider.
    const isAbandoned = () => call.hasBetterNode;

    try {
      while (!this.#state.isClosed) {
        const endpoint = call.nextEndpoint();
        const response = await endpoint.post(action, JSON.stringify(request), SIGN_OUT_TIMEOUT, false, isAbandoned);
        const step = call.receive(endpoint, response);
        if (call.usable === response) {
          this.#outage = undefined;
          this.#state.addOwnMarks(response.body.key, response.body.marks);
        }
        if (typeof step === 'object' && !this.#state.isClosed) return step;
      }
      return call.usable ?? CLOSED;
    } finally {
      this.#signOuts.release();
    }
  }

  /** Set while neither the stream nor calls reach a node. Only one call at a time then probes the nodes. */
  outage() {
    return this.#outage && this.#state.blindTime() >= 0 ? this.#outage : undefined;
  }

  /** A node that has started a stream responds again. */
  onNewStream() {
    this.#outage = undefined;
  }

  /**
   * @param {Endpoint} endpoint
   * @param {string} fields
   * @param {string} issuer
   * @param {boolean} isKnown
   * @returns {Promise<Response | Failure>}
   */
  async #repeatSlowly(endpoint, fields, issuer, isKnown) {
    const name = this.#slow.has(issuer) || this.#slow.size < MAX_SLOW_POOLS ? issuer : '';
    const pool = this.#slow.get(name) ?? new Limiter(MAX_RUNNING_SLOW, MAX_WAITING);
    this.#slow.set(name, pool);
    if (!(await pool.acquire(SLOW_TIMEOUT, isKnown))) return BUSY;

    try {
      if (this.#state.isClosed) return CLOSED;
      return await endpoint.post('verify/slow', `{${fields},"timeout_ms":${SLOW_NODE_TIMEOUT}}`, SLOW_TIMEOUT);
    } finally {
      pool.release();
      if (pool.isIdle) this.#slow.delete(name);
    }
  }

  /** @param {Response | Failure} result The result of a verification. */
  #conclude(result) {
    if (this.#state.isClosed) return CLOSED;
    this.#outage = undefined;
    if (!('failure' in result)) {
      this.setupError = null;
    } else if (result.failure === 'refused' || result.failure === 'too_old') {
      this.setupError = result.cause;
    } else if (result.failure === 'no_response') {
      this.#outage = result;
      this.#nextProbeAt = Math.max(this.#nextProbeAt, performance.now() + PROBE_INTERVAL);
    }
    return result;
  }
}

module.exports = { Nodes };

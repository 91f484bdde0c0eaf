'use strict';

const { stripBearer } = require('./arguments.js');
const { Entry } = require('./cache/entry.js');
const { MAX_CALLS, toJsonString, toRejection } = require('./cache/loader.js');
const { Call } = require('./calls/call.js');
const { Limiter } = require('./calls/limiter.js');
const { Refused } = require('./errors.js');

/** @import { Response } from './calls/endpoint.js' */
/** @import { Failure } from './calls/responses.js' */
/** @import { Router } from './calls/router.js' */
/** @import { Reporter } from './stream/reporter.js' */
/** @import { State } from './stream/state.js' */

/** In milliseconds, for each node. The node never waits for a provider. */
const TIMEOUT = 3000;
const MAX_QUEUE_TIME = 12_000;
const MAX_RUNNING = 16;
const MAX_WAITING = 1000;

/**
 * A refresh token comes from the body of a request, so a wrong type is the client's mistake.
 * @param {unknown} value
 */
function parseRefreshToken(value) {
  if (value === undefined || value === null || value === '') throw new Refused('missing');
  const token = typeof value === 'string' ? stripBearer(value) : '';
  if (!toJsonString(token)) throw new Refused('invalid', { detail: 'it is not a token' });
  return token;
}

/** Verifies the refresh tokens that the service has signed itself. Only a coherent node can accept one. */
class RefreshVerifier {
  /** With their own limit, a flood of refresh tokens delays neither misses nor sign-outs. */
  #limiter = new Limiter(MAX_RUNNING, MAX_WAITING);
  #router;
  #state;
  #reporter;

  /**
   * @param {Router} router
   * @param {State} state
   * @param {Reporter} reporter
   */
  constructor(router, state, reporter) {
    this.#router = router;
    this.#state = state;
    this.#reporter = reporter;
  }

  /** @param {unknown} value */
  async verify(value) {
    const token = parseRefreshToken(value);

    for (let calls = 0; calls < MAX_CALLS; calls++) {
      const pointers = this.#state.table?.pointers ?? [];
      const response = await this.#call(JSON.stringify({ token, claim_pointers: pointers }));
      if (!response || this.#state.isClosed) throw new Refused('closed');
      if ('failure' in response) throw this.#report(response);
      if (!response.body.active) {
        const rejection = toRejection(response.body);
        throw new Refused(rejection.reason, rejection);
      }

      const entry = new Entry(response, pointers, undefined);
      const standing = this.#state.assess(entry);
      if (standing === 'revoked') throw new Refused('revoked');
      if (entry.isStale) throw new Refused('blind');
      if (standing !== 'outdated') return entry.claims;
    }
    throw this.#report({ failure: 'undecided', cause: 'revocations by new claims keep arriving' });
  }

  /**
   * @param {string} json
   * @returns {Promise<Response | Failure | undefined>} `undefined` if the mesh is closed.
   */
  async #call(json) {
    if (!(await this.#limiter.acquire(MAX_QUEUE_TIME))) {
      return { failure: 'busy', cause: 'too many refresh tokens are waiting for a node' };
    }
    const call = new Call('verify', this.#router, this.#state);
    try {
      while (!this.#state.isClosed) {
        const endpoint = call.nextEndpoint();
        const response = await endpoint.post('verify/refresh', json, TIMEOUT);
        // No node responds with 202 here. Without its body, it counts as no response.
        const step = call.receive(endpoint, response.status === 202 ? { ...response, body: null } : response);
        if (typeof step === 'object') return step;
      }
      return undefined;
    } finally {
      this.#limiter.release();
    }
  }

  /** @param {Failure} failure */
  #report({ failure, cause: detail, reasonCode }) {
    this.#reporter.warnRarely(`refresh ${failure}`, `a refresh token could not be verified: ${detail}`);
    return new Refused(reasonCode === 'blind' ? 'blind' : 'unavailable', { reasonCode, detail });
  }
}

module.exports = { RefreshVerifier, parseRefreshToken };

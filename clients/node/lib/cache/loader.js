'use strict';

const { printable } = require('../errors.js');
const { Entry } = require('./entry.js');

/** @import { Reason } from '../../types/index.js' */
/** @import { Nodes } from '../calls/nodes.js' */
/** @import { Failure } from '../calls/responses.js' */
/** @import { Reporter } from '../stream/reporter.js' */
/** @import { State } from '../stream/state.js' */
/** @import { Store } from './store.js' */

/** @typedef {{ reason: Reason, reasonCode?: string, detail?: string }} Rejection */
/** @typedef {Entry | Rejection | Failure} Outcome */
/** @typedef {{ maxAge?: number, maxBlindTime: number, canServeStale: boolean }} Query */

const MAX_TOKEN_LENGTH = 256 * 1024;
/** A call is repeated if a claim pointer arrives while it runs. */
const MAX_CALLS = 4;
/** @type {Map<string, Reason>} */
const REASONS = new Map([
  ['revoked', 'revoked'],
  ['inactive', 'revoked'],
  ['wrong_issuer', 'issuer'],
  ['lifetime_too_long', 'lifetime'],
]);
const SETUP_MISTAKES = new Set(['wrong_audience', 'wrong_issuer', 'bound']);

/** Has a node verify a token, and updates the store. Concurrent loads of one token share a call. */
class Loader {
  /** @type {Map<string, Promise<Outcome>>} */
  #running = new Map();
  #nodes;
  #store;
  #state;
  #reporter;

  /**
   * @param {Nodes} nodes
   * @param {Store} store
   * @param {State} state
   * @param {Reporter} reporter
   */
  constructor(nodes, store, state, reporter) {
    this.#nodes = nodes;
    this.#store = store;
    this.#state = state;
    this.#reporter = reporter;
  }

  /**
   * The caller must check an entry against the revocations.
   * @param {string} token
   * @param {string} digest
   * @param {Query} query
   * @returns {Outcome | Promise<Outcome>}
   */
  load(token, digest, query) {
    const literal = toJsonString(token);
    if (!literal) return { reason: 'invalid', detail: 'it is not a bearer token' };
    if (query.maxAge === 0) return this.#call(literal, digest, query, false);
    const outage = this.#nodes.outage();
    // A request must not join a call from before a `cache clear`.
    const key = `${query.maxAge} ${query.maxBlindTime} ${this.#state.tags?.lastRemoval} ${digest}`;
    const running = this.#running.get(key);
    if (running) return outage ?? running;
    const isBackground = outage !== undefined && query.canServeStale;
    const outcome = this.#call(literal, digest, query, isBackground);
    const forget = () => this.#running.delete(key);
    this.#running.set(key, outcome);
    outcome.then(forget, forget);
    return isBackground ? outage : outcome;
  }

  /**
   * @param {string} literal The token in JSON.
   * @param {string} digest
   * @param {Query} query
   * @param {boolean} isBackground Whether no request waits for the call.
   * @returns {Promise<Outcome>}
   */
  async #call(literal, digest, { maxAge, maxBlindTime }, isBackground) {
    let fields = `"token":${literal}`;
    if (maxAge !== undefined) fields += `,"max_age_ms":${maxAge}`;
    if (Number.isSafeInteger(maxBlindTime)) fields += `,"max_blind_ms":${maxBlindTime}`;
    const isKnown = this.#store.latest(digest) !== undefined;

    for (let calls = 0; calls < MAX_CALLS; calls++) {
      const pointers = this.#state.table?.pointers ?? [];
      const request = `${fields},"claim_pointers":${JSON.stringify(pointers)}`;
      const response = await this.#nodes.verify(request, { isKnown, isBackground });
      if ('failure' in response) return this.#report(response);
      if (!response.body.active) {
        this.#store.delete(digest);
        return this.#toRejection(response.body);
      }

      const entry = new Entry(response, pointers, maxAge);
      const standing = this.#state.assess(entry);
      if (standing === 'current' && entry.isCacheable) this.#store.set(digest, entry);
      if (standing !== 'outdated') return entry;
    }
    return this.#report({ failure: 'undecided', cause: 'revocations by new claims keep arriving' });
  }

  /** @param {Failure} failure */
  #report(failure) {
    if (failure.failure !== 'closed') {
      this.#reporter.warnRarely(failure.failure, `a token could not be verified: ${failure.cause}`);
    }
    return failure;
  }

  /**
   * @param {{ reason: string, description?: string }} body
   * @returns {Rejection}
   */
  #toRejection(body) {
    const [{ reason }, rejection] = [body, toRejection(body)];
    if (SETUP_MISTAKES.has(reason)) {
      this.#reporter.warnRarely(reason, `a token was rejected (${reason}): ${rejection.detail}`);
    }
    return rejection;
  }
}

/**
 * @param {{ reason: string, description?: string }} body
 * @returns {Rejection}
 */
function toRejection({ reason, description }) {
  const detail = printable(String(description ?? reason));
  return { reason: REASONS.get(reason) ?? 'invalid', reasonCode: printable(reason), detail };
}

/**
 * Returns `undefined` for what cannot be a token. `JSON.stringify` is slow, and hardly any token needs escaping.
 * @param {string} token
 */
function toJsonString(token) {
  if (token.length > MAX_TOKEN_LENGTH || !/^[!-~]+$/.test(token)) return undefined;
  return token.includes('"') || token.includes('\\') ? JSON.stringify(token) : `"${token}"`;
}

module.exports = { Loader, MAX_CALLS, toJsonString, toRejection };

'use strict';

const { printable } = require('../errors.js');
const { classify, decide, highest } = require('./decide.js');
const { explain, isSignOutResult, isVerifyResult } = require('./responses.js');

/** @import { State } from '../stream/state.js' */
/** @import { CallKind, Outcome } from './decide.js' */
/** @import { Endpoint, Response } from './endpoint.js' */
/** @import { Failure } from './responses.js' */
/** @import { Router } from './router.js' */

/** A single address may be a load balancer, which chooses a node for each connection. */
const MAX_ATTEMPTS_AT_ONE_ADDRESS = 3;
/** For how many milliseconds after its lease the follower may still be moving to a coherent node. */
const MOVE_TIME = 3000;

/** The attempts of one verification or sign-out. */
class Call {
  /** @type {Endpoint[]} */
  tried = [];
  /** @type {Response | undefined} The latest verdict or receipt, even if its node was blind. */
  usable;
  #kind;
  #router;
  #state;
  /** @type {Outcome | null} */
  #earlier = null;
  /** @type {string[]} */
  #causes = [];
  /** @type {string | undefined} The reason of the last node that could not decide. */
  #reasonCode;
  /** @type {URL | undefined} Where the stream was when the current attempt started. */
  #streamAtStart;

  /**
   * @param {CallKind} kind
   * @param {Router} router
   * @param {State} state
   */
  constructor(kind, router, state) {
    this.#kind = kind;
    this.#router = router;
    this.#state = state;
  }

  get hasTriedAll() {
    return this.tried.length >= this.#router.endpoints.length;
  }

  /** Whether the stream has moved to an untried node. If it was there all along, calls to that node have failed. */
  get hasBetterNode() {
    const { streamUrl } = this.#state;
    if (streamUrl === undefined || streamUrl === this.#streamAtStart) return false;
    return this.tried.every((endpoint) => endpoint.streamUrl !== streamUrl);
  }

  /** Starts an attempt. */
  nextEndpoint() {
    const order = this.#router.order();
    const endpoint = order.find((one) => !this.tried.includes(one)) ?? order[0];
    this.tried.push(endpoint);
    this.#streamAtStart = this.#state.streamUrl;
    return endpoint;
  }

  /**
   * Returns the result of the call, or how to go on.
   * @param {Endpoint} endpoint
   * @param {Response} received
   * @returns {Response | Failure | 'wait' | 'next'}
   */
  receive(endpoint, received) {
    const call = this.#kind;
    const isResult = call === 'verify' ? isVerifyResult : isSignOutResult;
    const response = received.status === 200 && !isResult(received.body) ? null : received;
    const expectsCoherent = this.#state.blindTime() < MOVE_TIME;
    const outcome = classify(call, response);
    // While all nodes are blind, every request is a miss, and must not cost a new connection too.
    const wantsOtherNode = outcome === 'blind' ? expectsCoherent : outcome === 'undecided' || outcome === 'refused';
    const mayRepeat = this.#router.endpoints.length === 1 && this.tried.length < MAX_ATTEMPTS_AT_ONE_ADDRESS;
    const hasNext = !this.hasTriedAll || (wantsOtherNode && mayRepeat);
    const { action } = decide({ call, response, earlier: this.#earlier, hasNext, expectsCoherent });

    this.#router.record(endpoint, outcome);
    const isUnconfirmed = outcome === 'blind' && call === 'sign_out';
    if (wantsOtherNode || isUnconfirmed || outcome === 'no_response') endpoint.closeIdle();
    if (outcome === 'answer' || outcome === 'blind') this.usable = received;
    if (action === 'use' || action === 'use_earlier') return /** @type {Response} */ (this.usable);
    if (action === 'wait') return action;
    this.#earlier = highest(this.#earlier, outcome);
    if (outcome !== 'blind') this.#causes.push(`${endpoint.streamUrl.host}: ${explain(received, outcome)}`);
    if (outcome === 'undecided' || outcome === 'provider_failed') this.#reasonCode = printable(received.body.reason);
    if (action === 'next') return action;
    return { failure: this.#earlier, cause: [...new Set(this.#causes)].join('; '), reasonCode: this.#reasonCode };
  }
}

module.exports = { Call };

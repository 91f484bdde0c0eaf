'use strict';

const { performance } = require('../builtins.js');

/** @import { State } from '../stream/state.js' */
/** @import { Outcome } from './decide.js' */
/** @import { Endpoint } from './endpoint.js' */

/** For how many milliseconds a node goes last after it has failed to respond. */
const DEMOTION_TIME = 5000;

/** Chooses the order in which a call tries the addresses. */
class Router {
  #state;
  #lastCoherent;
  /** @type {Map<Endpoint, number>} */
  #demotedUntil = new Map();

  /**
   * @param {Endpoint[]} endpoints
   * @param {State} state
   */
  constructor(endpoints, state) {
    this.endpoints = endpoints;
    this.#state = state;
    // A random start spreads the followers over the nodes.
    this.#lastCoherent = endpoints[Math.floor(Math.random() * endpoints.length)];
  }

  /** @returns {readonly Endpoint[]} */
  order() {
    const { endpoints } = this;
    if (endpoints.length === 1) return endpoints;
    const ofStream = endpoints.findIndex(({ streamUrl }) => streamUrl === this.#state.streamUrl);
    const start = ofStream < 0 ? endpoints.indexOf(this.#lastCoherent) : ofStream;
    const order = endpoints.map((_, index) => endpoints[(start + index) % endpoints.length]);
    const now = performance.now();
    for (const [endpoint, until] of this.#demotedUntil) {
      if (now < until) order.push(...order.splice(order.indexOf(endpoint), 1));
      else this.#demotedUntil.delete(endpoint);
    }
    return order;
  }

  /**
   * @param {Endpoint} endpoint
   * @param {Outcome} outcome
   */
  record(endpoint, outcome) {
    this.#demotedUntil.delete(endpoint);
    if (outcome === 'no_response') this.#demotedUntil.set(endpoint, performance.now() + DEMOTION_TIME);
    if (outcome === 'answer') this.#lastCoherent = endpoint;
  }
}

module.exports = { Router };

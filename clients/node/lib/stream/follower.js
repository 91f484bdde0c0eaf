'use strict';

const { sleep } = require('../builtins.js');
const { SetupError } = require('../errors.js');
const { readStream } = require('./connection.js');
const { Table } = require('./table.js');

/** @import { Credentials } from './connection.js' */
/** @import { Instant } from './instant.js' */
/** @import { Reporter } from './reporter.js' */
/** @import { State } from './state.js' */
/** @import { Message } from './table.js' */

// A "lease" is the period for which a node guarantees that it has sent every revocation.
// All times are in milliseconds.
const MIN_RECONNECT_DELAY = 100;
const MAX_RECONNECT_DELAY = 3000;
const REPORT_INTERVAL = 250;
/** A new lease is late if less than this is left of it when it arrives. */
const MIN_LEASE_LEFT = 1000;
/** Leases are late while the follower works through a backlog. If they stay late this long, it reconnects. */
const MAX_LATE_TIME = 3000;

const NODE_IS_BLIND = 'the node cannot prove that it has every revocation: it has lost Redis or the other nodes';
const LEASES_ARE_LATE = 'leases arrive late: the network or this process is slow, or a clock has jumped';

/** Keeps a stream open to one of the nodes, and applies its messages to the state. It does not keep the process alive. */
class Follower {
  #urls;
  #credentials;
  #state;
  #reporter;
  /** @type {NodeJS.Timeout | undefined} */
  #reportTimer;
  /** @type {AbortController | undefined} Set while the follower runs. */
  #stop;

  /**
   * @param {URL[]} urls
   * @param {Credentials} credentials
   * @param {State} state
   * @param {Reporter} reporter
   */
  constructor(urls, credentials, state, reporter) {
    this.#urls = urls;
    this.#credentials = credentials;
    this.#state = state;
    this.#reporter = reporter;
  }

  start() {
    if (this.#stop) return;
    this.#stop = new AbortController();
    // Polls the state for the log, because no event announces the end of a lease.
    this.#reportTimer = setInterval(() => this.#reporter.reportState(), REPORT_INTERVAL).unref();
    void this.#run(this.#stop.signal);
  }

  stop() {
    clearInterval(this.#reportTimer);
    this.#stop?.abort();
    this.#stop = undefined;
  }

  /** @param {AbortSignal} signal */
  async #run(signal) {
    const state = this.#state;
    const urls = this.#urls;
    // A random start spreads the followers over the nodes.
    let index = Math.floor(Math.random() * urls.length);
    let failures = 0;

    while (!signal.aborted) {
      const url = urls[index];
      const session = new Session(url, state, urls.length > 1);
      try {
        const options = { ...this.#credentials, cursor: state.table?.cursor, signal };
        await readStream(url, options, (message, sentAt) => session.receive(message, sentAt));
        if (!session.hasTable) throw new Error('the stream ended before all revocations had arrived');
      } catch (error) {
        state.recordFailure(url.host, /** @type {Error} */ (error).message, error instanceof SetupError);
        index = (index + 1) % urls.length;
      }

      state.streamUrl = undefined;
      failures = session.hasRenewed ? 0 : failures + 1;

      // The delay grows only after every address has failed.
      const rounds = Math.floor(failures / urls.length);
      if (rounds > 0) this.#reporter.reportState();
      const maxDelay = failures % urls.length ? MIN_RECONNECT_DELAY : MIN_RECONNECT_DELAY * 2 ** rounds;
      await sleep(Math.random() * Math.min(maxDelay, MAX_RECONNECT_DELAY), undefined, { ref: false });
    }
  }
}

/** Applies the messages of one stream. */
class Session {
  /** Whether the node has sent its whole table. */
  hasTable = false;
  /** Whether the stream has delivered a lease in time. */
  hasRenewed = false;
  /** Whether the node has sent its tags. A node that is still fetching a JWKS sends none. */
  hasTags = false;
  #state;
  #hasOtherNodes;
  /** @type {Table | undefined} */
  #table;
  /** The end of the latest lease, in milliseconds since the request. */
  #lastUntil = 0;
  /** @type {number | undefined} Since when every lease has been late. */
  #lateSince;

  /**
   * @param {URL} url
   * @param {State} state
   * @param {boolean} hasOtherNodes
   */
  constructor(url, state, hasOtherNodes) {
    this.url = url;
    this.#state = state;
    this.#hasOtherNodes = hasOtherNodes;
  }

  /**
   * Throws if the stream should be closed.
   * @param {Message} message
   * @param {Instant} sentAt
   */
  receive(message, sentAt) {
    const state = this.#state;
    if (!this.#table) {
      if (typeof message?.key !== 'string') throw new SetupError('the stream is not from authmesh');
      // Another key means another cluster. The old table stays in use until the new one is complete.
      this.#table = message.key === state.table?.key ? state.table : new Table(message.key);
      state.clearFailure(this.url.host);
    }

    state.apply(this.#table, message);
    if (message.tags) this.hasTags = true;

    const { until } = message;
    if (until === undefined) return;
    this.hasTable = true;

    // A lease counts from the request, so a message that was delayed on its way cannot extend it.
    const lease = until > 0 ? sentAt.plus(until) : undefined;
    state.confirm(this.#table, lease, this);

    if (!lease) {
      if (this.#hasOtherNodes) throw new Error(NODE_IS_BLIND);
      state.recordFailure(this.url.host, NODE_IS_BLIND);
    } else if (until > this.#lastUntil) {
      this.#lastUntil = until;
      this.#checkLateness(lease);
    }
  }

  /** @param {Instant} lease */
  #checkLateness(lease) {
    if (lease.elapsed() <= -MIN_LEASE_LEFT) {
      this.hasRenewed = true;
      this.#lateSince = undefined;
      return;
    }
    this.#lateSince ??= performance.now();
    if (performance.now() - this.#lateSince >= MAX_LATE_TIME) throw new Error(LEASES_ARE_LATE);
    this.#state.recordFailure(this.url.host, LEASES_ARE_LATE);
  }
}

module.exports = { Follower };

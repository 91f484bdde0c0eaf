'use strict';

const { crypto, performance } = require('../builtins.js');
const { classify } = require('../calls/decide.js');
const { printable } = require('../errors.js');

/** @import { Status } from '../../types/index.js' */
/** @import { Nodes } from '../calls/nodes.js' */
/** @import { Router } from '../calls/router.js' */

/** As in package.json, which not every bundler can import. */
const VERSION = '0.1.0';
// All times are in milliseconds.
const FIRST_DELAY = 1000;
const MAX_INTERVAL = 11_000;
const JITTER = 2000;
const TIMEOUT = 3000;
const CLOSING_TIMEOUT = 500;
const EXIT_DELAY = 50;

/** @type {Set<ReportSender>} Those whose last report is not done. They share a listener, as Node.js warns of many. */
const running = new Set();

/** @param {number} exitCode After a crash, the node should miss the worker. */
function closeAll(exitCode) {
  if (exitCode === 0) for (const sender of running) void sender.close();
  // A node drops a request if the connection closes at once, and no timer runs any more.
  if (running.size > 0) Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, EXIT_DELAY);
}

/** Reports the counters to a node. The responses keep `setupError` up to date while the service gets no requests. */
class ReportSender {
  /** Whether an adapter lets the nodes verify its tokens. Other services need no audience. */
  needsAudience = false;
  #router;
  #nodes;
  #status;
  #process = crypto.randomBytes(16).toString('hex');
  #sequence = 0;
  #acknowledged = { hits: 0, misses: 0, stale: 0, miss_ms: 0, blind_ms: 0, rejections: {} };
  #isSending = false;
  #isClosed = false;
  #dueAt = Infinity;
  /** @type {NodeJS.Timeout | undefined} */
  #timer;

  /**
   * @param {Router} router
   * @param {Nodes} nodes
   * @param {() => Status} status
   */
  constructor(router, nodes, status) {
    this.#router = router;
    this.#nodes = nodes;
    this.#status = status;
    if (running.add(this).size === 1) process.on('exit', closeAll);
    this.#sendWithin(MAX_INTERVAL);
  }

  onNewStream() {
    this.#sendWithin(FIRST_DELAY);
  }

  /** On an idle connection, the last report is written before this returns, so the process may exit at once. */
  async close() {
    if (this.#isClosed) return;
    this.#isClosed = true;
    clearTimeout(this.#timer);
    if (this.#status().loaded) {
      const [endpoint] = this.#router.order();
      const timer = setTimeout(() => endpoint.close(), CLOSING_TIMEOUT);
      await endpoint.postLast('report', JSON.stringify(this.#createReport(true)), TIMEOUT);
      clearTimeout(timer);
    }
    running.delete(this);
    if (running.size === 0) process.off('exit', closeAll);
  }

  /** @param {number} delay */
  #sendWithin(delay) {
    const dueAt = performance.now() + delay;
    if (dueAt >= this.#dueAt || this.#isClosed) return;
    this.#dueAt = dueAt;
    clearTimeout(this.#timer);
    this.#timer = setTimeout(() => this.#onDue(), delay).unref();
  }

  async #onDue() {
    this.#dueAt = Infinity;
    this.#sendWithin(this.#isSending ? FIRST_DELAY : MAX_INTERVAL - Math.random() * JITTER);
    if (this.#isSending || !this.#status().loaded) return;
    this.#isSending = true;
    await this.#report();
    this.#isSending = false;
  }

  /** One node's problem is no set-up error, because calls move on to the next address. */
  async #report() {
    const nodes = this.#nodes;
    let problem;
    let isConfirmed = true;

    for (const endpoint of this.#router.order()) {
      const report = this.#createReport(false);
      const response = await endpoint.post('report', JSON.stringify(report), TIMEOUT, true);
      if (response.status === 200 && response.body) this.#acknowledged = report.counts;
      if (response.status !== 200 || !response.body) {
        isConfirmed &&= classify('verify', response) === 'refused';
      } else if (typeof response.body.problem === 'string') {
        problem = printable(response.body.problem);
      } else {
        nodes.setupError = null;
        return;
      }
      if (this.#isClosed || !(nodes.setupError || (problem && this.needsAudience))) return;
    }

    if (problem && isConfirmed) nodes.setupError = problem;
  }

  /** @param {boolean} closing */
  #createReport(closing) {
    const status = this.#status();
    const { hits, misses, stale, missTime, blindTime, rejections, cached, coherent, ready } = status;
    const memory = { cache_bytes: status.cacheBytes, revocation_bytes: status.revocationBytes };
    const counts = { hits, misses, stale, miss_ms: missTime, blind_ms: blindTime, rejections };
    const sender = { process: this.#process, sequence: ++this.#sequence, package: 'node', version: VERSION };
    return { ...sender, counts, acknowledged: this.#acknowledged, cached, ...memory, coherent, ready, closing };
  }
}

module.exports = { ReportSender };

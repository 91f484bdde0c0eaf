'use strict';

const { Entry } = require('../cache/entry.js');
const { digestOf } = require('../digest.js');
const { Listeners } = require('./listeners.js');
const { Watch } = require('./watch.js');

/** @import { Claims } from '../../types/index.js' */
/** @import { Admission } from '../adapters/internals.js' */
/** @import { Loader } from '../cache/loader.js' */
/** @import { Store } from '../cache/store.js' */
/** @import { State } from '../stream/state.js' */

/** Many streams that are due at once must leave connections for requests. */
const MAX_RUNNING = 8;

/** The watched tokens of a mesh. All streams with the same token and grace period share a `Watch`. */
class Watcher {
  /** @type {Map<string, { watch: Watch, listeners: Listeners }>} */
  #tokens = new Map();
  /** @type {Map<Watch, string>} The watches that wait for their turn to be verified, and their tokens' digests. */
  #due = new Map();
  #running = 0;
  #store;
  #loader;
  #state;
  #onChange;

  /**
   * @param {Store} store
   * @param {Loader} loader
   * @param {State} state
   * @param {() => void} onChange Called when a watch has started or ended.
   */
  constructor(store, loader, state, onChange) {
    this.#store = store;
    this.#loader = loader;
    this.#state = state;
    this.#onChange = onChange;
  }

  get isIdle() {
    return this.#tokens.size === 0;
  }

  /**
   * @param {string} token
   * @param {AbortSignal | undefined} cancellation
   * @param {Claims} [ownClaims] Set if the service verifies the token itself. A node might judge it differently.
   * @param {Admission} [admission]
   */
  watch(token, cancellation, ownClaims, admission) {
    const [digest, grace] = [digestOf(token), admission?.grace ?? 0];
    const key = `${ownClaims ? 'own' : 'node'} ${grace} ${digest}`;
    const known = this.#tokens.get(key);
    if (known) return known.listeners.add(cancellation);

    const listeners = new Listeners(() => {
      watch.stop();
      this.#tokens.delete(key);
      this.#due.delete(watch);
      this.#onChange();
    });
    const watch = new Watch(token, grace, this.#state, {
      onDue: () => {
        this.#due.set(watch, digest);
        if (this.#running < MAX_RUNNING) void this.#verifyDue();
      },
      onEnd: (reason) => listeners.abortAll(reason),
    });
    this.#tokens.set(key, { watch, listeners });

    // The caller needs the chance to add a listener before the signal is aborted.
    queueMicrotask(() => {
      if (ownClaims) watch.startLocally(ownClaims);
      else watch.start(admission ? Entry.of(admission.claims) : this.#store.latest(digest), admission?.claims);
      this.#onChange();
    });
    return listeners.add(cancellation);
  }

  onRevocations() {
    for (const { watch } of this.#tokens.values()) watch.onRevocations();
  }

  close() {
    for (const { watch } of [...this.#tokens.values()]) watch.review();
  }

  async #verifyDue() {
    this.#running += 1;
    for (const [watch, digest] of this.#due) {
      this.#due.delete(watch);
      const entry = this.#store.get(digest, undefined);
      const isRenewed = entry && entry.overdueTime(this.#state.tags) < 0 && this.#state.assess(entry) === 'current';
      // An outage ends no stream, so a blind node may decide.
      const query = { maxBlindTime: Infinity, canServeStale: false };
      watch.update(await (isRenewed ? entry : this.#loader.load(watch.token, digest, query)));
    }
    this.#running -= 1;
  }
}

module.exports = { Watcher };

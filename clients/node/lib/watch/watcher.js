'use strict';

const { digestOf } = require('../digest.js');
const { Refused } = require('../errors.js');
const { Listeners } = require('./listeners.js');
const { Watch } = require('./watch.js');

/** @import { Claims } from '../../types/index.js' */
/** @import { Loader } from '../cache/loader.js' */
/** @import { Store } from '../cache/store.js' */
/** @import { State } from '../stream/state.js' */

/** Many streams that are due at once must leave connections for requests. */
const MAX_RUNNING = 8;

/** The watched tokens of a mesh. All streams of one token share a `Watch`. */
class Watcher {
  /** @type {Map<string, { watch: Watch, listeners: Listeners }>} By the token's digest. */
  #tokens = new Map();
  /** @type {Map<string, Watch>} The watches that wait for their turn to be verified. */
  #due = new Map();
  #running = 0;
  #store;
  #loader;
  #state;

  /**
   * @param {Store} store
   * @param {Loader} loader
   * @param {State} state
   */
  constructor(store, loader, state) {
    this.#store = store;
    this.#loader = loader;
    this.#state = state;
  }

  /**
   * @param {string} token
   * @param {AbortSignal | undefined} cancellation
   * @param {Claims} [ownClaims] Set if the service verifies the token itself. A node might judge it differently.
   */
  watch(token, cancellation, ownClaims) {
    const digest = ownClaims ? `own ${digestOf(token)}` : digestOf(token);
    return (this.#tokens.get(digest) ?? this.#add(token, digest, ownClaims)).listeners.add(cancellation);
  }

  onRevocations() {
    for (const { watch } of this.#tokens.values()) watch.onRevocations();
  }

  close() {
    for (const { listeners } of [...this.#tokens.values()]) listeners.abortAll(new Refused('closed'));
  }

  /**
   * @param {string} token
   * @param {string} digest
   * @param {Claims | undefined} ownClaims
   */
  #add(token, digest, ownClaims) {
    const listeners = new Listeners(() => {
      watch.stop();
      this.#tokens.delete(digest);
      this.#due.delete(digest);
    });
    const watch = new Watch(token, this.#state, {
      onDue: () => {
        this.#due.set(digest, watch);
        if (this.#running < MAX_RUNNING) void this.#verifyDue();
      },
      onEnd: (reason) => listeners.abortAll(reason),
    });
    const watched = { watch, listeners };
    this.#tokens.set(digest, watched);
    // The caller needs the chance to add a listener before the signal is aborted.
    queueMicrotask(() => {
      if (this.#state.isClosed) listeners.abortAll(new Refused('closed'));
      else if (ownClaims) watch.startLocally(ownClaims);
      else watch.start(this.#store.latest(digest));
    });
    return watched;
  }

  async #verifyDue() {
    this.#running += 1;
    for (const [digest, watch] of this.#due) {
      this.#due.delete(digest);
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

'use strict';

/** The signals that were handed out for one token. */
class Listeners {
  /** @type {Set<(reason: unknown) => void>} */
  #aborts = new Set();
  #onEmpty;

  /** @param {() => void} onEmpty Called when the last signal is about to be aborted. */
  constructor(onEmpty) {
    this.#onEmpty = onEmpty;
  }

  /** @param {AbortSignal | undefined} cancellation Also aborts the new signal. It must not be aborted yet. */
  add(cancellation) {
    const controller = new AbortController();
    const onCancel = () => abort(cancellation?.reason);
    /** @param {unknown} reason */
    const abort = (reason) => {
      cancellation?.removeEventListener('abort', onCancel);
      this.#aborts.delete(abort);
      if (this.#aborts.size === 0) this.#onEmpty();
      controller.abort(reason);
    };
    cancellation?.addEventListener('abort', onCancel);
    this.#aborts.add(abort);
    return controller.signal;
  }

  /** @param {unknown} reason */
  abortAll(reason) {
    for (const abort of this.#aborts) abort(reason);
  }
}

module.exports = { Listeners };

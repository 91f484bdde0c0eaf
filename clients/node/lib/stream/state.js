'use strict';

const { Instant } = require('./instant.js');

/** @import { Table } from './table.js' */

/** During an outage, failures are at most this many milliseconds apart. A longer gap means that the process was paused. */
const MAX_FAILURE_GAP = 7000;
/** A node sends a lease every 500 ms, so after this many milliseconds one is overdue. */
const MAX_LEASE_GAP = 1000;

/**
 * What the stream client (the "follower") has learned from the nodes: the revocations, the time until which they are
 * guaranteed to be complete (the "lease"), and connection errors. After the lease, the follower is "blind".
 */
class State {
  /** @type {Table | undefined} Set once a node has sent all revocations. */
  table;
  isClosed = false;
  /** The end of the lease. Before the first lease, the time when this state was created. */
  #leaseEnd = new Instant();
  /** @type {Instant | undefined} When a node last sent a lease, even an expired one. */
  #lastLeaseAt;
  /** @type {Map<string, { message: string, isPermanent: boolean }>} The last failure of each host since the last lease. */
  #failures = new Map();
  /** @type {{ start: Instant, lastFailure: Instant } | undefined} */
  #outage;

  /** For how many milliseconds revocations may have been missing. Negative while the lease lasts. */
  blindTime() {
    return this.#leaseEnd.elapsed();
  }

  blindSince() {
    return new Date(Math.min(this.#leaseEnd.wall, Date.now()));
  }

  /**
   * Records that a node has sent its whole table.
   * @param {Table} table
   * @param {Instant | undefined} lease `undefined` if the node is blind.
   */
  confirm(table, lease) {
    // A different table means a different cluster, so the old lease ends now.
    if (table !== this.table && this.blindTime() < 0) this.#leaseEnd = new Instant();
    this.table = table;
    this.#lastLeaseAt = new Instant();
    if (!lease || lease.elapsed() >= 0) return;
    if (lease.elapsed() < this.blindTime()) this.#leaseEnd = lease;
    this.#failures.clear();
    this.#outage = undefined;
  }

  /**
   * @param {string} host
   * @param {string} message
   * @param {boolean} isPermanent Whether someone has to change the configuration.
   */
  recordFailure(host, message, isPermanent = false) {
    this.#failures.set(host, { message, isPermanent });
    const now = new Instant();
    this.#outage = { start: this.#currentOutage()?.start ?? now, lastFailure: now };
  }

  /**
   * Records that a host has started a stream, so its last failure no longer explains anything.
   * @param {string} host
   */
  clearFailure(host) {
    this.#failures.delete(host);
  }

  hasFailures() {
    return this.#failures.size > 0;
  }

  isMisconfigured() {
    return [...this.#failures.values()].some(({ isPermanent }) => isPermanent);
  }

  /** For how many milliseconds every attempt has failed. */
  outageTime() {
    return this.#currentOutage()?.start.elapsed() ?? 0;
  }

  /** Why there is no lease. */
  cause() {
    if (this.isClosed) return 'the mesh is closed';
    if (this.hasFailures()) return [...this.#failures].map(([host, { message }]) => `${host}: ${message}`).join('; ');
    if (!this.#lastLeaseAt) return 'the revocations are still loading';
    if (this.#lastLeaseAt.elapsed() < MAX_LEASE_GAP) return 'the node responds, but has not renewed its lease';
    return 'no lease has arrived in time: the node or the network is slow, or this process was busy or paused';
  }

  #currentOutage() {
    return this.#outage && this.#outage.lastFailure.elapsed() < MAX_FAILURE_GAP ? this.#outage : undefined;
  }
}

module.exports = { State };

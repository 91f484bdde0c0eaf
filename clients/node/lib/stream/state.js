'use strict';

const { performance } = require('../builtins.js');
const { EarlyMarks } = require('./early-marks.js');
const { Instant } = require('./instant.js');

/** @import { Claims } from '../../types/index.js' */
/** @import { Mark, Message, Revocable, Table } from './table.js' */

/**
 * How a token's names compare with the revocations. They are "outdated" if they lack a claim pointer of the table, and
 * "foreign" if no table with their key has been loaded. A node's result is "withdrawn" if its tag no longer counts.
 * @typedef {'current' | 'revoked' | 'outdated' | 'foreign' | 'withdrawn'} Standing
 */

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
  /** @type {Instant | undefined} */
  closedAt;
  /** @type {URL | undefined} The stream that is open and has delivered a lease. */
  streamUrl;
  /** @type {number | undefined} The sum of the gaps between leases, in milliseconds. Set by the first lease. */
  #pastBlindTime;
  /** The end of the lease. Before the first lease, the time when this state was created. */
  #leaseEnd = new Instant();
  /** @type {Instant | undefined} When a node last sent a lease, even an expired one. */
  #lastLeaseAt;
  /** @type {Map<string, { message: string, isPermanent: boolean }>} The last failure of each host since the last lease. */
  #failures = new Map();
  /** @type {{ start: Instant, lastFailure: Instant } | undefined} */
  #outage;
  /** @type {EarlyMarks | undefined} */
  #earlyMarks;
  /** Increases whenever the standing of a token may have changed. */
  #version = 0;
  #owner;

  /**
   * @param {object} owner
   * @param {() => void} owner.onChange Called whenever the standing of a token may have changed.
   * @param {() => Iterable<Revocable>} owner.cachedTokens
   * @param {() => void} owner.onNewTable Called when the table of another cluster takes effect.
   * @param {() => void} owner.onNewStream Called at the first lease of each stream.
   */
  constructor(owner) {
    this.#owner = owner;
  }

  get isClosed() {
    return this.closedAt !== undefined;
  }

  get tags() {
    return this.table?.tags;
  }

  /**
   * @param {Revocable} token
   * @returns {Standing}
   */
  assess(token) {
    if (token.checkedVersion === this.#version) return 'current';
    const table = this.#tableFor(token.key);
    token.isRevoked ||= table?.isRevoked(token.names, token.issuedAt);
    if (token.isRevoked) return 'revoked';
    if (!table || table !== this.table) return 'foreign';
    token.wasListed ||= table.tags.isListed(token.tag);
    if (!table.pointers.every((pointer) => token.pointers.includes(pointer))) return 'outdated';
    if (table.tags.isWithdrawn(token)) return 'withdrawn';
    token.checkedVersion = this.#version;
    return 'current';
  }

  /**
   * Computes the names of a JWT that no node has verified.
   * @param {string} token
   * @param {Claims} claims
   */
  describe(token, claims) {
    return (this.table ?? this.#earlyMarks?.table)?.describe(token, claims);
  }

  /**
   * Whether a JWT is covered by a sign-out of this process that is not in the table.
   * @param {string} token
   * @param {Claims} claims
   */
  isSignedOutEarly(token, claims) {
    const revocable = this.#earlyMarks?.table.describe(token, claims);
    return revocable !== undefined && this.assess(revocable) === 'revoked';
  }

  /**
   * @param {Table} table The current table, or one that is still loading.
   * @param {Message} message
   */
  apply(table, message) {
    // A node with a fast clock has revocations deleted too early, so the cached tokens must learn of theirs first.
    if (table.isPrunedBy(message.past)) for (const token of this.#owner.cachedTokens()) this.assess(token);
    table.apply(message);
    const { marks, claims, withdrawn, tags } = message;
    if (table === this.table && (marks || claims || withdrawn || tags)) this.#recordChange();
  }

  /**
   * Applies the revocations of a sign-out that this process has requested.
   * @param {string} key
   * @param {Mark[]} marks
   */
  addOwnMarks(key, marks) {
    if (key === this.table?.key) this.table.apply({ marks });
    else this.#earlyMarks = new EarlyMarks(key, marks, this.#earlyMarks);
    this.#recordChange();
  }

  /** For how many milliseconds revocations may have been missing. Negative while the lease lasts. */
  blindTime(now = new Instant()) {
    return this.#leaseEnd.elapsed(now);
  }

  /** The milliseconds without a lease since the first lease. It never decreases. */
  totalBlindTime() {
    if (this.#pastBlindTime === undefined) return 0;
    return this.#pastBlindTime + Math.max(performance.now() - this.#leaseEnd.monotonic, 0);
  }

  blindSince() {
    return new Date(Math.min(this.#leaseEnd.wall, Date.now()));
  }

  /**
   * Records that a node has sent its whole table.
   * @param {Table} table
   * @param {Instant | undefined} lease `undefined` if the node is blind.
   * @param {{ url: URL, hasTags: boolean }} stream
   */
  confirm(table, lease, { url, hasTags }) {
    if (table !== this.table) this.#replaceTable(table);
    this.#lastLeaseAt = new Instant();
    if (!lease || lease.elapsed() >= 0) return;
    if (lease.elapsed() < this.blindTime()) {
      this.#pastBlindTime = this.totalBlindTime();
      this.#leaseEnd = lease;
    }
    this.#failures.clear();
    this.#outage = undefined;
    if (hasTags) table.tags.confirm(lease);
    if (this.streamUrl !== url) {
      this.streamUrl = url;
      this.#owner.onNewStream();
    }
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

  /** @param {Table} table */
  #replaceTable(table) {
    // A different table means a different cluster, so the old lease ends now.
    if (this.blindTime() < 0) this.#leaseEnd = new Instant();
    this.table = table;
    this.#owner.onNewTable();
    if (this.#earlyMarks?.key === table.key) {
      table.apply({ marks: this.#earlyMarks.marks });
      this.#earlyMarks = undefined;
    }
    this.#recordChange();
  }

  /** @param {string} key */
  #tableFor(key) {
    if (key === this.table?.key) return this.table;
    return key === this.#earlyMarks?.key ? this.#earlyMarks.table : undefined;
  }

  #recordChange() {
    this.#version += 1;
    this.#owner.onChange();
  }

  #currentOutage() {
    return this.#outage && this.#outage.lastFailure.elapsed() < MAX_FAILURE_GAP ? this.#outage : undefined;
  }
}

module.exports = { State };

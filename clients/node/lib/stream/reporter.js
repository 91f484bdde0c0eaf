'use strict';

const { util } = require('../builtins.js');

/** @import { Logger } from '../../types/index.js' */
/** @import { State } from './state.js' */

// All times are in milliseconds.
/** The pause between warnings with the same cause. */
const REMINDER_INTERVAL = 60_000;
/** The pause before a warning with a different cause. */
const NEW_CAUSE_INTERVAL = 5000;
/** The first load is not worth a warning unless it fails or takes this long. */
const STARTUP_GRACE = 10_000;
const MAX_REPORTED_ISSUERS = 16;
const NO_ISSUER = "the claims have no iss: if your own tokens omit it, add their issuer's url to the verified claims";
const MAX_ISSUER_LENGTH = 200;
const MAX_TOPICS = 64;

const nodeDebug = util.debuglog('authmesh');

/** Writes the package's log, and limits its rate. The mesh is "blind" while revocations may be missing. */
class Reporter {
  /** @type {((message: string) => void) | undefined} Unset while debug logging is off, so that it costs a hit nothing. */
  debug;
  #state;
  #logger;
  /** @type {{ cause: string, at: number } | undefined} The last warning, unless the mesh has recovered since. */
  #warning;
  /** @type {Set<string>} */
  #reportedIssuers = new Set();
  /** @type {Map<string, number>} The time of the last warning about each topic, oldest first. */
  #warnedAt = new Map();

  /**
   * @param {State} state
   * @param {Logger} logger
   */
  constructor(state, logger) {
    this.#state = state;
    this.#logger = logger;
    this.#readLevel();
  }

  reportState() {
    this.#readLevel();
    const state = this.#state;
    const blindTime = state.blindTime();
    if (blindTime < 0) {
      if (this.#warning) this.#log('info', 'revocations are complete again');
      this.#warning = undefined;
      return;
    }
    if (state.isClosed || (!state.table && !state.hasFailures() && blindTime < STARTUP_GRACE)) return;
    const [cause, at] = [state.cause(), performance.now()];
    const interval = cause === this.#warning?.cause ? REMINDER_INTERVAL : NEW_CAUSE_INTERVAL;
    if (this.#warning && at - this.#warning.at < interval) return;
    const duration = this.#warning ? ` (blind for ${Math.round(blindTime / 1000)} s)` : '';
    this.#warning = { cause, at };
    this.#log('warn', `revocations may be missing${duration}: ${cause}`);
  }

  /**
   * Logs an unknown issuer once, and returns its name for an error message.
   * @param {unknown} issuer
   */
  reportIssuer(issuer) {
    if (typeof issuer !== 'string') {
      this.warnRarely(NO_ISSUER, `a token was rejected: ${NO_ISSUER}`);
      return NO_ISSUER;
    }
    const name = JSON.stringify(issuer.slice(0, MAX_ISSUER_LENGTH));
    if (this.#reportedIssuers.size < MAX_REPORTED_ISSUERS && !this.#reportedIssuers.has(name)) {
      this.#reportedIssuers.add(name);
      this.#log('warn', `tokens of the issuer ${name} are rejected, because it is not in the nodes' [[issuers]]`);
    }
    return name;
  }

  /** @param {string} message */
  warn(message) {
    this.#log('warn', message);
  }

  /**
   * For warnings that any request can cause.
   * @param {string} topic
   * @param {string} message
   */
  warnRarely(topic, message) {
    const now = performance.now();
    for (const [known, at] of this.#warnedAt) {
      if (now - at < REMINDER_INTERVAL) break;
      this.#warnedAt.delete(known);
    }
    if (this.#warnedAt.has(topic) || this.#warnedAt.size >= MAX_TOPICS) return;
    this.#warnedAt.set(topic, now);
    this.warn(message);
  }

  /** `console` has a method `debug` but no level, and must not print a line for each request. */
  #readLevel() {
    this.debug = nodeDebug.enabled ? nodeDebug : undefined;
    try {
      if (this.#logger.isLevelEnabled?.('debug')) this.debug = (message) => this.#log('debug', message);
    } catch {
      // The logger has no such level.
    }
  }

  /**
   * @param {'debug' | 'info' | 'warn'} level
   * @param {string} message
   */
  #log(level, message) {
    try {
      this.#logger[level]?.(message);
    } catch {
      // A broken logger must not stop the stream of revocations.
      process.emitWarning(message, 'AuthmeshWarning');
    }
  }
}

module.exports = { NO_ISSUER, Reporter };

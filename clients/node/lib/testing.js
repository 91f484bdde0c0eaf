'use strict';

const { parseToken, parseWhenBlind, rejectUnknownOptions } = require('./arguments.js');
const { Refused, invalidArgument } = require('./errors.js');
const { claimValues } = require('./stream/names.js');

/** @import { Claims, WhenBlind } from '../types/index.js' */

/** A fake `Mesh` for unit tests. `types/testing.d.ts` documents it. "Blind" means that revocations may be missing. */
class FakeMesh {
  /** @type {((token: string, claims: Claims) => boolean)[]} Each returns whether a token is revoked. */
  #revocations = [];
  /** @type {Date | null} */
  #blindSince = null;
  #maxBlindTime;

  /** @param {{ whenBlind?: WhenBlind }} [options] */
  constructor(options = {}) {
    rejectUnknownOptions(options, ['whenBlind']);
    this.#maxBlindTime = parseWhenBlind(options.whenBlind ?? 'serve');
  }

  get coherent() {
    return this.#blindSince === null;
  }

  async ready() {
    return true;
  }

  /**
   * @param {string} token
   * @param {object} claims
   * @param {WhenBlind} [whenBlind]
   */
  check(token, claims, whenBlind) {
    const maxBlindTime = whenBlind === undefined ? this.#maxBlindTime : parseWhenBlind(whenBlind);
    const jwt = parseToken(token, claims);
    if (this.#revocations.some((covers) => covers(jwt, /** @type {Claims} */ (claims)))) throw new Refused('revoked');
    if (this.#blindSince && Date.now() - this.#blindSince.getTime() >= maxBlindTime) throw new Refused('blind');
  }

  status() {
    return {
      loaded: true,
      coherent: this.coherent,
      cause: this.coherent ? null : 'the outage is simulated',
      blindSince: this.#blindSince,
      revocations: this.#revocations.length,
    };
  }

  close() {}

  /** @param {Claims} wanted */
  revoke(wanted) {
    const pairs = typeof wanted === 'object' ? Object.entries(wanted ?? {}) : [];
    if (pairs.length === 0) throw invalidArgument("revoke needs claims, such as { sub: 'alice' }");
    const notBefore = Math.floor(Date.now() / 1000);
    this.#revocations.push((_, claims) => {
      const isNewer = typeof claims.iat === 'number' && Math.floor(claims.iat) > notBefore;
      return !isNewer && pairs.every(([name, value]) => claimValues(claims[name]).includes(String(value)));
    });
  }

  /** @param {string} token */
  revokeToken(token) {
    const revoked = parseToken(token, {});
    this.#revocations.push((jwt) => jwt === revoked);
  }

  goBlind(milliseconds = 0) {
    this.#blindSince = new Date(Date.now() - milliseconds);
  }

  recover() {
    this.#blindSince = null;
  }
}

module.exports = { FakeMesh };

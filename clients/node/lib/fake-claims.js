'use strict';

// Reads a token's payload for the fake, as a node does.

const { deepFreeze } = require('./cache/entry.js');
const { Refused, invalidArgument } = require('./errors.js');
const { entriesOf } = require('./required-claims.js');
const { scopeClaimOf } = require('./scopes.js');
const { Kind, readOwnId, resolvePointer } = require('./stream/names.js');
const { timeLeft } = require('./watch/expiry.js');

/** @import { Claims } from '../types/index.js' */

const NAME = /^[a-z][a-z\d_-]{0,63}$/;
const POINTER = /^\/(?:[^~]|~[01])*$/;

class NamedClaims {
  /** @type {[name: string, pointer: string][]} */
  #pointers;

  /** @param {Readonly<Record<string, string>> | undefined} pointers */
  constructor(pointers) {
    this.#pointers = entriesOf(pointers, 'namedClaims');
    if (!this.#pointers.every(([name, pointer]) => NAME.test(name) && POINTER.test(pointer))) {
      throw invalidArgument(
        "namedClaims must map lower-case names to JSON pointers, such as { roles: '/realm_access/roles' }",
      );
    }
  }

  /**
   * @param {Claims} payload
   * @returns {Record<string, any>} A missing claim is `null`, so that the token's own claim of that name does not count.
   */
  read(payload) {
    return Object.fromEntries(
      this.#pointers.map(([name, pointer]) => [name, resolvePointer(payload, pointer) ?? null]),
    );
  }

  /**
   * The claims with the IDs by which a node signs their caller out.
   * @param {Claims} claims
   * @returns {Claims}
   */
  withIds(claims) {
    const { subject = '/sub', session = '/sid' } = Object.fromEntries(this.#pointers);
    /** @type {any[]} */
    const [sub, sid] = [readOwnId(claims, Kind.SUBJECT, subject), readOwnId(claims, Kind.SESSION, session)];
    return { ...claims, sub: sub ?? claims.sub, sid: sid ?? claims.sid };
  }

  /**
   * The claims that a node responds with.
   * @param {Claims} payload
   * @returns {Claims}
   */
  normalize(payload) {
    const named = this.read(payload);
    const standard = { sub: named.subject, client_id: named.client ?? payload.azp };
    const entries = [standard, named, payload].flatMap((claims) => Object.entries(claims));
    const claims = Object.fromEntries(entries.filter(([name, value]) => name !== 'scope' && (value ?? null) !== null));
    const granted = scopeClaimOf(payload);
    const scopes = typeof granted === 'string' ? granted.split(' ') : granted;
    const scope = Array.isArray(scopes) && scopes.flatMap((one) => one.replaceAll(' ', '%20') || []).join(' ');
    return deepFreeze(scope ? { ...claims, scope } : claims);
  }
}

/**
 * @param {Claims} claims
 * @param {number} leeway In milliseconds.
 */
function checkTimes(claims, leeway) {
  if (timeLeft(claims, leeway) <= 0) throw new Refused('invalid', { reasonCode: 'expired' });
  if ([claims.nbf, claims.iat].some((time) => time !== undefined && Math.floor(time) * 1000 > Date.now() + leeway)) {
    throw new Refused('invalid', { reasonCode: 'not_yet_valid' });
  }
}

module.exports = { NamedClaims, checkTimes };

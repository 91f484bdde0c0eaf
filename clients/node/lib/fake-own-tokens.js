'use strict';

// Reads an application's own tokens for the fake, as a node does. It checks no signature.

const { rejectUnknownOptions } = require('./arguments.js');
const { Refused, invalidArgument } = require('./errors.js');
const { Kind, claimValues, findProblem, resolvePointer, toId, userIdOf } = require('./stream/names.js');
const { NO_ISSUER } = require('./stream/reporter.js');

/** @import { Claims } from '../types/index.js' */
/** @import { OwnTokens } from '../types/testing.js' */
/** @import { IssuerRule } from './stream/names.js' */

/** @typedef {{ pointer: string, value: string | undefined, isNegated: boolean }} Condition */

const SETTINGS = ['issuer', 'audience', 'claimRules', 'refreshRules', 'issuedAtClaim', 'maxTokenLifetime'];
const MAX_TOKEN_LIFETIME = 7 * 24 * 3600 * 1000;
const CONDITION = /^(?:(!?)(\/[^=]+)|(\/[^=]+?)(!?)=(.+))$/;
/** Matches a JSON string, or an integer that may be too long for a number. */
const LONG_INTEGER = /"(?:[^"\\]|\\.)*"|(?<![\d.eE+-])(-?\d{16,})(?![\d.eE])/g;

class OwnIssuer {
  #settings;
  #subject;
  #session;
  #claimRules;
  #refreshRules;
  #maxLifetime;
  /** @type {IssuerRule} The issuer as the stream would describe it. */
  #rule;

  /**
   * @param {OwnTokens} settings
   * @param {Readonly<Record<string, string>>} [namedClaims]
   */
  constructor(settings, { subject = '/sub', session = '/sid' } = {}) {
    rejectUnknownOptions(settings, SETTINGS);
    const { issuer, audience, issuedAtClaim = '/iat' } = settings;
    if (typeof issuer !== 'string' || !issuer || !/^\//.test(issuedAtClaim)) {
      throw invalidArgument("ownTokens must look like { issuer: 'orders', issuedAtClaim: '/nbf' }");
    }
    this.#settings = { issuer, audience, issuedAtClaim };
    this.#subject = subject;
    this.#session = session;
    this.#claimRules = parseRules(settings.claimRules);
    this.#refreshRules = parseRules(settings.refreshRules);
    this.#maxLifetime = parseMaxLifetime(settings.maxTokenLifetime);
    this.#rule = { pattern: /^/, extraClaims: [[Kind.SUBJECT, subject]], ignoresSlash: false, isOwn: true };
  }

  /**
   * Returns the completed claims, or `undefined` if the token is not a JWT. Throws `Refused`.
   * @param {string} token
   * @param {'access' | 'refresh'} kind
   * @returns {Claims | undefined}
   */
  read(token, kind) {
    const parsed = parsePayload(token);
    if (!parsed) return undefined;
    const claims = { ...parsed.payload, ...this.#findStandardClaims(parsed.payload, parsed.exact) };
    this.#checkKind(parsed.exact, kind);
    return claims;
  }

  /**
   * Returns the claims that a service has verified itself, with the user's ID in `sub`. Throws `Refused`.
   * @param {Claims} claims
   * @returns {Claims}
   */
  match(claims) {
    if (typeof claims.iss !== 'string') throw new Refused('issuer', { detail: NO_ISSUER });
    if (!this.hasIssued(claims)) return claims;
    const detail = findProblem(this.#rule, claims);
    if (detail) throw new Refused('invalid', { detail });
    return this.adopt(claims);
  }

  /** @param {Claims} claims */
  hasIssued(claims) {
    return claims.iss === this.#settings.issuer;
  }

  /**
   * Returns the claims with this issuer in `iss`, and the user's ID in `sub`.
   * @param {Claims} claims
   * @returns {Claims}
   */
  adopt(claims) {
    return { ...claims, iss: this.#settings.issuer, sub: userIdOf(this.#rule, claims) };
  }

  /**
   * @param {Claims} payload
   * @param {Claims} exact
   * @returns {Claims}
   */
  #findStandardClaims(payload, exact) {
    const { issuer, audience, issuedAtClaim } = this.#settings;
    if ((payload.iss ?? issuer) !== issuer) throw new Refused('issuer', { reasonCode: 'wrong_issuer' });
    const aud = payload.aud ?? (audience && [audience]);
    if (audience && !claimValues(aud).includes(audience)) {
      throw new Refused('invalid', { reasonCode: 'wrong_audience', detail: 'it is for another audience' });
    }

    const timePointer = (payload.iat ?? null) === null ? issuedAtClaim : '/iat';
    for (const pointer of ['/exp', timePointer]) {
      if (typeof resolvePointer(payload, pointer) !== 'number') throw refuseClaim(payload, pointer);
    }

    const sub = toId(resolvePointer(exact, this.#subject));
    if (!sub) throw refuseClaim(payload, this.#subject);
    const session = resolvePointer(exact, this.#session) ?? null;
    if (session !== null && toId(session) === undefined) throw refuseClaim(payload, this.#session);

    const iat = Number(resolvePointer(payload, timePointer));
    if ((Math.floor(Number(payload.exp)) - Math.floor(iat)) * 1000 > this.#maxLifetime) {
      throw new Refused('lifetime', { reasonCode: 'lifetime_too_long', detail: 'it exceeds maxTokenLifetime' });
    }
    return { iss: issuer, aud, sub, sid: toId(session ?? exact.sid), iat };
  }

  /**
   * A token that meets the rules of both kinds passes as neither.
   * @param {Claims} payload
   * @param {'access' | 'refresh'} kind
   */
  #checkKind(payload, kind) {
    const wrongType = new Refused('invalid', { reasonCode: 'wrong_type', detail: 'its type is not accepted here' });
    const saysRefresh = [payload.type, payload.token_type].some((type) => /^refresh(_token)?$/i.test(String(type)));
    const asAccess = saysRefresh ? wrongType : findViolation(this.#claimRules, payload);
    const asRefresh = this.#refreshRules.length > 0 ? findViolation(this.#refreshRules, payload) : wrongType;
    const [asWanted, asOther] = kind === 'refresh' ? [asRefresh, asAccess] : [asAccess, asRefresh];
    if (!asOther) throw wrongType;
    if (asWanted) throw asWanted;
  }
}

/**
 * @param {Condition[][]} rules
 * @param {Claims} payload
 */
function findViolation(rules, payload) {
  const broken = rules.find((rule) => !rule.some((condition) => holds(condition, payload)));
  return broken && refuseClaim(payload, ...broken.map(({ pointer }) => pointer));
}

/**
 * @param {string} token
 * @returns {{ payload: Claims, exact: Claims } | undefined} In `exact`, long integers are strings.
 */
function parsePayload(token) {
  const parts = token.split('.');
  if (parts.length !== 3) return undefined;
  const json = Buffer.from(parts[1], 'base64url').toString();
  if (!json.trimStart().startsWith('{')) return undefined;
  try {
    const quoted = json.replace(LONG_INTEGER, (match, digits) => (digits ? `"${digits}"` : match));
    return { payload: JSON.parse(json), exact: JSON.parse(quoted) };
  } catch {
    return undefined;
  }
}

/** @param {number | undefined} limit */
function parseMaxLifetime(limit) {
  if (limit === undefined) return Infinity;
  if (Number.isInteger(limit) && limit > 0 && limit <= MAX_TOKEN_LIFETIME) return limit;
  throw invalidArgument('maxTokenLifetime must be a positive number of milliseconds, and a node allows at most 7 days');
}

/**
 * @param {readonly string[]} rules
 * @returns {Condition[][]}
 */
function parseRules(rules = []) {
  if (!Array.isArray(rules)) throw invalidArgument("the rules must be an array, such as ['/token_type=access']");
  return rules.map((rule) => String(rule).split(' or ').map(parseCondition));
}

/** @param {string} text */
function parseCondition(text) {
  const found = CONDITION.exec(text.trim());
  if (!found) throw invalidArgument(`${text} is not a claim rule: use /claim, !/claim, /claim=value or /claim!=value`);
  return { pointer: found[2] ?? found[3], value: found[5], isNegated: Boolean(found[1] || found[4]) };
}

/**
 * @param {Condition} condition
 * @param {Claims} payload
 */
function holds({ pointer, value, isNegated }, payload) {
  const claim = resolvePointer(payload, pointer) ?? null;
  return (claim !== null && (value === undefined || claimValues(claim).includes(value))) !== isNegated;
}

/**
 * @param {Claims} payload
 * @param {...string} pointers
 */
function refuseClaim(payload, ...pointers) {
  const problem = pointers.every((pointer) => (resolvePointer(payload, pointer) ?? null) === null)
    ? 'missing'
    : 'wrong';
  const detail = `the claim ${pointers.join(' or ')} is ${problem}`;
  return new Refused('invalid', { reasonCode: `${problem}_claim`, detail });
}

module.exports = { OwnIssuer };

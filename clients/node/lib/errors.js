'use strict';

/** @import { Reason, Receipt, RefusedOptions } from '../types/index.js' */

/** @type {Record<Reason, string>} */
const DESCRIPTIONS = {
  revoked: 'the token is revoked',
  issuer: 'authmesh does not know the issuer',
  lifetime: 'the token is valid for longer than revocations are kept',
  invalid: 'the token is invalid or has expired',
  missing: 'the request has no bearer token',
  blind: 'revocations may be missing',
  unavailable: 'the token cannot be verified at the moment',
  insufficient_scope: 'the token lacks a required scope',
  closed: 'the mesh is closed',
};
const MAX_QUOTE_LENGTH = 500;

/** The rejection of a token, with the fields from which Express, Fastify, Koa and NestJS build a response. */
class Refused extends Error {
  /**
   * @param {Reason} reason
   * @param {RefusedOptions} [options]
   */
  constructor(reason, options = {}) {
    const description = describeReason(reason, options.reasonCode);
    super(options.detail ? `${description}: ${options.detail}` : description, options);
    const isOutage = reason === 'blind' || reason === 'unavailable' || reason === 'closed';
    this.name = 'Refused';
    this.reason = reason;
    this.reasonCode = options.reasonCode ?? reason;
    this.code = `ERR_AUTHMESH_${reason.toUpperCase()}`;
    this.status = isOutage ? 503 : reason === 'insufficient_scope' ? 403 : 401;
    this.statusCode = this.status;
    this.expose = !isOutage;
    /** @type {Record<string, string>} */
    this.headers = isOutage ? { 'Retry-After': '1' } : { 'WWW-Authenticate': challenge(reason, options.scopes) };
  }
}

/**
 * @param {Reason} reason
 * @param {string | undefined} reasonCode
 */
function describeReason(reason, reasonCode) {
  return reasonCode === 'insufficient_claims' ? 'the token lacks a required claim' : DESCRIPTIONS[reason];
}

/**
 * A request without a token gets no error code (RFC 6750, section 3.1).
 * @param {Reason} reason
 * @param {readonly string[]} scopes
 */
function challenge(reason, scopes = []) {
  if (reason === 'insufficient_scope' && scopes.length === 0) return 'Bearer error="insufficient_scope"';
  if (reason === 'insufficient_scope') return `Bearer error="insufficient_scope", scope="${scopes.join(' ')}"`;
  return reason === 'missing' ? 'Bearer' : `Bearer error="invalid_token", error_description="${DESCRIPTIONS[reason]}"`;
}

/** The revocations cannot be loaded until someone corrects the configuration. */
class SetupError extends Error {
  name = 'SetupError';
  code = 'ERR_AUTHMESH_SETUP';
}

/** A sign-out has failed, or is not durable. */
class SignOutError extends Error {
  name = 'SignOutError';
  code = 'ERR_AUTHMESH_SIGN_OUT';

  /**
   * @param {string} message
   * @param {{ receipt?: Receipt, retryable?: boolean }} [options]
   */
  constructor(message, options = {}) {
    super(message);
    this.receipt = options.receipt;
    this.retryable = options.retryable ?? options.receipt?.retryable ?? false;
  }
}

// Bundlers such as that of Next.js load several copies of the package, and `instanceof` must work across them.
for (const [name, errorClass] of Object.entries({ Refused, SetupError, SignOutError })) {
  const brand = Symbol.for(`authmesh.${name}`);
  Object.defineProperty(errorClass.prototype, brand, { value: true });
  Object.defineProperty(errorClass, Symbol.hasInstance, {
    /** @param {any} error */
    value(error) {
      // A user's subclass inherits this method.
      return this === errorClass ? error?.[brand] === true : Function.prototype[Symbol.hasInstance].call(this, error);
    },
  });
}

/** @param {NodeJS.ErrnoException & { reason?: string }} error */
function describeSocketError(error) {
  // An AggregateError has no message.
  return error.reason ?? (error.message.trim() || String(error.code));
}

/**
 * Makes text from elsewhere fit for one line of a log.
 * @param {string} text
 */
function printable(text) {
  return text.slice(0, MAX_QUOTE_LENGTH).replace(/[^ -~]/g, '?');
}

/** @param {string} message */
function invalidArgument(message) {
  return Object.assign(new TypeError(message), { code: 'ERR_AUTHMESH_ARGUMENT' });
}

module.exports = { Refused, SetupError, SignOutError, describeReason, describeSocketError, invalidArgument, printable };

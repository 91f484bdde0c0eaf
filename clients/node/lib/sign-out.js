'use strict';

const { SignOutError, printable } = require('./errors.js');

/** @import { Effect, Receipt, SignOut } from '../types/index.js' */
/** @import { CallerSignOut } from './caller.js' */
/** @import { Response } from './calls/endpoint.js' */
/** @import { Nodes } from './calls/nodes.js' */
/** @import { Failure } from './calls/responses.js' */
/** @import { Reporter } from './stream/reporter.js' */

const TEMPORARY_FAILURES = ['no_response', 'undecided', 'provider_failed', 'busy'];

/**
 * Signs out by ID or token.
 * @param {SignOut} target
 * @param {Nodes} nodes
 * @param {Reporter} reporter
 */
async function signOut({ exceptSession, tokensOnly, ...target }, nodes, reporter) {
  const request = { ...target, except_session: exceptSession, tokens_only: tokensOnly || undefined };
  const response = await nodes.signOut('sign-out', request);
  const receipt = requireSuccess(toReceipt(response), reporter);
  if (!receipt.complete) reporter.warn(`a sign-out is not complete: ${describeProblems(receipt.effects)}`);
  return receipt;
}

/**
 * Signs out by claims.
 * @param {CallerSignOut} request
 * @param {Nodes} nodes
 * @param {Reporter} reporter
 */
async function signOutCaller({ kind, claims, why, tokensOnly }, nodes, reporter) {
  const response = await nodes.signOut(`sign-out/${kind}`, { claims, why, tokens_only: tokensOnly || undefined });
  return requireSuccess(toReceipt(response), reporter);
}

/**
 * @param {Receipt} receipt
 * @param {Reporter} reporter
 */
function requireSuccess(receipt, reporter) {
  if (receipt.succeeded) return receipt;
  const cause = receipt.failure || describeProblems(receipt.effects) || `its state is ${receipt.state}`;
  const message = `the sign-out failed: ${printable(cause)}`;
  reporter.warn(message);
  throw new SignOutError(message, { receipt });
}

/**
 * @param {Response | Failure} response
 * @returns {Receipt}
 */
function toReceipt(response) {
  if ('failure' in response) {
    const retryable = TEMPORARY_FAILURES.includes(response.failure);
    throw new SignOutError(`the sign-out failed: ${response.cause}`, { retryable });
  }
  const { receipt } = response.body;
  const complete = describeProblems(receipt.effects) === '';
  return { ...receipt, succeeded: receipt.succeeded === true, retryable: receipt.retryable === true, complete };
}

/** @param {Effect[]} effects */
function describeProblems(effects) {
  const problems = effects.filter(({ status }) => status === 'warning' || status === 'failed');
  return problems.map(({ name, text }) => printable(`${name}: ${text}`)).join('; ');
}

module.exports = { signOut, signOutCaller };

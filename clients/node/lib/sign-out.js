'use strict';

const { SignOutError, printable } = require('./errors.js');
const { inferOutcome, toEquivalentTarget } = require('./old-nodes.js');

/** @import { Effect, Receipt, SignOut } from '../types/index.js' */
/** @import { CallerSignOut } from './caller.js' */
/** @import { Response } from './calls/endpoint.js' */
/** @import { Nodes } from './calls/nodes.js' */
/** @import { Failure } from './calls/responses.js' */
/** @import { Reporter } from './stream/reporter.js' */
/** @import { State } from './stream/state.js' */

const TEMPORARY_FAILURES = ['no_response', 'undecided', 'provider_failed', 'busy'];

/**
 * Signs out by ID or token.
 * @param {SignOut} target
 * @param {Nodes} nodes
 * @param {Reporter} reporter
 */
async function signOut({ exceptSession, tokensOnly, ...target }, nodes, reporter) {
  const response = await send(nodes, 'sign-out', { ...target, except_session: exceptSession }, tokensOnly);
  const receipt = requireSuccess(toReceipt(response), reporter);
  if (!receipt.complete) reporter.warn(`a sign-out is not complete: ${describeProblems(receipt.effects)}`);
  return receipt;
}

/**
 * Signs out by claims.
 * @param {CallerSignOut} request
 * @param {Nodes} nodes
 * @param {State} state
 * @param {Reporter} reporter
 */
async function signOutCaller(request, nodes, state, reporter) {
  const { kind, claims, why, tokensOnly } = request;
  let response = await send(nodes, `sign-out/${kind}`, { claims, why }, tokensOnly);
  if ('failure' in response && response.failure === 'too_old') {
    response = await send(nodes, 'sign-out', toEquivalentTarget(request, state.table), tokensOnly);
  }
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
 * @param {Nodes} nodes
 * @param {Parameters<Nodes['signOut']>[0]} action
 * @param {object} body
 * @param {boolean | undefined} tokensOnly Sent only if it is set, because an older node rejects the field.
 */
async function send(nodes, action, body, tokensOnly) {
  const response = await nodes.signOut(action, tokensOnly ? { ...body, tokens_only: true } : body);
  if (tokensOnly && 'failure' in response && response.cause.includes('unknown field')) {
    throw new SignOutError('the sign-out failed: upgrade the node, which is too old for tokensOnly');
  }
  return response;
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
  const { succeeded, retryable } = 'succeeded' in receipt ? receipt : inferOutcome(receipt);
  const complete = describeProblems(receipt.effects) === '';
  return { ...receipt, succeeded: succeeded === true, retryable: retryable === true, complete };
}

/** @param {Effect[]} effects */
function describeProblems(effects) {
  const problems = effects.filter(({ status }) => status === 'warning' || status === 'failed');
  return problems.map(({ name, text }) => printable(`${name}: ${text}`)).join('; ');
}

module.exports = { signOut, signOutCaller };

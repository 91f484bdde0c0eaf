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

const TEMPORARY_FAILURES = ['silent', 'undecided', 'busy'];

/**
 * Signs out by ID or token. Fails only if the revocation is not committed.
 * @param {SignOut} target
 * @param {Nodes} nodes
 * @param {State} state
 * @param {Reporter} reporter
 */
async function signOut({ exceptSession, ...target }, nodes, state, reporter) {
  const receipt = apply(await nodes.signOut('sign-out', { ...target, except_session: exceptSession }), state);
  if (!receipt.complete) reporter.warn(`a sign-out is not complete: ${describeProblems(receipt.effects)}`);
  if (receipt.state !== 'committed') {
    throw new SignOutError(`the sign-out is ${receipt.state}, and could be lost: repeat it`, { receipt });
  }
  return receipt;
}

/**
 * Signs out by claims. Fails unless every step has succeeded.
 * @param {CallerSignOut} request
 * @param {Nodes} nodes
 * @param {State} state
 * @param {Reporter} reporter
 */
async function signOutCaller(request, nodes, state, reporter) {
  let response = await nodes.signOut(`sign-out/${request.kind}`, { claims: request.claims, why: request.why });
  if ('failure' in response && response.failure === 'old') {
    response = await nodes.signOut('sign-out', toEquivalentTarget(request, state.table));
  }
  const receipt = apply(response, state);
  if (receipt.succeeded) return receipt;
  const cause = receipt.failure || describeProblems(receipt.effects) || 'see its receipt';
  const message = `the sign-out failed: ${printable(cause)}`;
  reporter.warn(message);
  throw new SignOutError(message, { receipt });
}

/**
 * Applies the revocations to this process without waiting for the stream.
 * @param {Response | Failure} response
 * @param {State} state
 * @returns {Receipt}
 */
function apply(response, state) {
  if ('failure' in response) {
    const retryable = TEMPORARY_FAILURES.includes(response.failure);
    throw new SignOutError(`the sign-out failed: ${response.cause}`, { retryable });
  }
  const { key, marks, receipt } = response.body;
  state.addOwnMarks(key, marks);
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

'use strict';

const { SignOutError, printable } = require('./errors.js');

/** @import { Effect, Receipt, SignOut } from '../types/index.js' */
/** @import { Nodes } from './calls/nodes.js' */
/** @import { Reporter } from './stream/reporter.js' */
/** @import { State } from './stream/state.js' */

/**
 * Has a node revoke tokens, and applies the revocations to this process without waiting for the stream.
 * @param {SignOut} target
 * @param {Nodes} nodes
 * @param {State} state
 * @param {Reporter} reporter
 * @returns {Promise<Receipt>}
 */
async function signOut({ exceptSession, ...target }, nodes, state, reporter) {
  const response = await nodes.signOut({ ...target, except_session: exceptSession });
  if ('failure' in response) throw new SignOutError(`the sign-out failed: ${response.cause}`);
  const { body } = response;
  state.addOwnMarks(body.key, body.marks);

  /** @type {Effect[]} */
  const effects = body.receipt.effects;
  const problems = effects.filter(({ status }) => status === 'warning' || status === 'failed');
  const receipt = { ...body.receipt, complete: problems.length === 0 };
  if (!receipt.complete) {
    reporter.warn(`a sign-out is not complete: ${problems.map((e) => printable(`${e.name}: ${e.text}`)).join('; ')}`);
  }
  if (receipt.state !== 'committed') {
    throw new SignOutError(`the sign-out is ${receipt.state}, and could be lost: repeat it`, { receipt });
  }
  return receipt;
}

module.exports = { signOut };

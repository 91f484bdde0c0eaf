'use strict';

// Sign-outs at nodes that take no claims, and whose receipts lack `succeeded`.

const { toTarget } = require('./caller.js');
const { SignOutError } = require('./errors.js');
const { Kind, resolvePointer, toId } = require('./stream/names.js');

/** @import { Effect } from '../types/index.js' */
/** @import { CallerSignOut } from './caller.js' */
/** @import { Table } from './stream/table.js' */

/** For any other ID, such a node may also revoke other spellings, which can belong to other users. */
const PLAIN_ID = /^[\w|@.:+/=-]+$/;
const UPGRADE = 'the sign-out failed: upgrade the nodes, which cannot sign out exactly this caller';

/**
 * Throws unless a sign-out by ID does exactly what the request asks for.
 * @param {CallerSignOut} request
 * @param {Table | undefined} table
 */
function toEquivalentTarget(request, table) {
  if (!table) throw new SignOutError(`${UPGRADE} before the revocations have loaded`, { retryable: true });
  const { claims } = request;
  const [kind, id] = request.kind === 'user' ? [Kind.SUBJECT, toId(claims.sub)] : [Kind.SESSION, toId(claims.sid)];
  const hasOneId = table.ruleFor(claims.iss)?.extraClaims.every(([otherKind, pointer]) => {
    return otherKind !== kind || (resolvePointer(claims, pointer) ?? id) === id;
  });
  if (!hasOneId || (id && !PLAIN_ID.test(id))) throw new SignOutError(UPGRADE);
  return toTarget(request);
}

/** @param {{ effects: Effect[], [field: string]: any }} receipt */
function inferOutcome({ state, effects, provider, records, records_reason }) {
  const [isCommitted, atProvider] = [state === 'committed', provider?.state ?? 'ended'];
  const hasFailed = effects.some(({ status }) => status === 'failed') || (records === 'pending' && records_reason);
  const succeeded = isCommitted && !hasFailed && ['ended', 'not configured'].includes(atProvider);
  const isTemporary = !isCommitted || ['failed', 'pending'].includes(atProvider) || records === 'pending';
  return { succeeded, retryable: !succeeded && isTemporary };
}

module.exports = { inferOutcome, toEquivalentTarget };

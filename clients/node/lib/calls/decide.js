'use strict';

// What a call does after each attempt. docs/design/protocol/followers.md has the rules, and
// clients/vectors.json tests them.

/** @typedef {'verify' | 'sign_out'} CallKind */
/** @typedef {typeof RANKS[number]} Outcome */
/** @typedef {'use' | 'use_earlier' | 'wait' | 'next' | 'cache' | 'fail'} Action */
/** @typedef {{ status: number, body: any } | null} Reply */

const RANKS = /** @type {const} */ ([
  'no_response',
  'too_old',
  'refused',
  'undecided',
  'blind',
  'pending',
  'invalid',
  'provider_failed',
  'answer',
]);

/**
 * @param {object} attempt
 * @param {CallKind} attempt.call
 * @param {Reply} attempt.response
 * @param {Outcome | null} attempt.earlier The highest outcome of the call's earlier attempts.
 * @param {boolean} attempt.hasNext Whether another attempt is left.
 * @param {boolean} attempt.expectsCoherent Whether some node is probably coherent.
 * @returns {{ outcome: Outcome, action: Action }}
 */
function decide({ call, response, earlier, hasNext, expectsCoherent }) {
  const outcome = classify(call, response);
  if (outcome === 'answer') return { outcome, action: 'use' };
  if (outcome === 'pending') return { outcome, action: 'wait' };
  if (outcome === 'invalid') return { outcome, action: 'fail' };
  if (outcome === 'blind') {
    return { outcome, action: hasNext && (expectsCoherent || call === 'sign_out') ? 'next' : 'use' };
  }
  if (hasNext && outcome !== 'provider_failed') return { outcome, action: 'next' };
  if (earlier === 'blind') return { outcome, action: 'use_earlier' };
  return { outcome, action: call === 'verify' && highest(earlier, outcome) === 'no_response' ? 'cache' : 'fail' };
}

/**
 * @param {CallKind} call
 * @param {Reply} response
 * @returns {Outcome}
 */
function classify(call, response) {
  const body = response?.body;
  const isDescribed = typeof body?.error_description === 'string';
  switch (response?.status) {
    case 200:
      return call === 'verify' ? classifyVerdict(body) : classifyReceipt(body?.receipt);
    case 202:
      return call === 'verify' && body?.pending === true ? 'pending' : 'no_response';
    case 400:
      return isDescribed ? 'invalid' : 'refused';
    case 401:
    case 403:
      return 'refused';
    case 404:
      // A node describes its own 404, so any other is usually due to a wrong path or proxy.
      return isDescribed ? 'refused' : 'too_old';
    case 503:
      if (typeof body?.reason !== 'string') return 'no_response';
      return body.reason === 'could_not_ask' ? 'provider_failed' : 'undecided';
    default:
      return 'no_response';
  }
}

/** @param {any} body */
function classifyVerdict(body) {
  if (typeof body?.active !== 'boolean') return 'no_response';
  return body.active && body.blind === true ? 'blind' : 'answer';
}

/** @param {any} receipt */
function classifyReceipt(receipt) {
  if (typeof receipt?.state !== 'string') return 'no_response';
  return receipt.state === 'committed' ? 'answer' : 'blind';
}

/**
 * @param {Outcome | null} earlier
 * @param {Outcome} outcome
 */
function highest(earlier, outcome) {
  return earlier && RANKS.indexOf(earlier) > RANKS.indexOf(outcome) ? earlier : outcome;
}

module.exports = { classify, decide, highest };

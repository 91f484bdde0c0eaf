'use strict';

// Authenticates a request for the Express and Fastify adapters.

const { VERIFY_OPTIONS, parseBearer, parseVerifyOptions, rejectUnknownOptions } = require('./arguments.js');
const { isClaims, parseClaims } = require('./claims.js');
const { DESCRIPTIONS, Refused, invalidArgument } = require('./errors.js');
const { createLocalVerifier } = require('./local.js');
const { INTERNALS } = require('./mesh.js');

/** @import { Claims, GuardOptions, Mesh } from '../types/index.js' */
/** @import { Internals } from './mesh.js' */
/** @typedef {{ status: number, headers: Record<string, string>, body: string }} Rejection */

/**
 * Returns a middleware that sets `request.claims`. On a hit, it calls `next` before it returns.
 *
 * It is not an async function. Express 4 ignores a rejected promise, and Node.js then ends the process. After an async
 * hook, Fastify could run the handler while a rejection is still being sent.
 * @template Response
 * @param {Mesh} mesh
 * @param {GuardOptions | undefined} options
 * @param {(response: Response, rejection: Rejection) => void} send
 * @returns {(request: { headers: { authorization?: string }, claims?: Claims }, response: Response,
 *   next: (error?: any) => void) => void}
 */
function createGuard(mesh, options, send) {
  const authenticate = createAuthenticator(mesh, options);
  /** @type {(error: unknown, response: Response, next: (error: unknown) => void) => void} */
  const reject = (error, response, next) => {
    if (error instanceof Refused) send(response, toRejection(error));
    else next(toError(error));
  };
  return (request, response, next) => {
    let claims;
    try {
      const token = parseBearer(request.headers.authorization ?? '');
      if (!token) throw new Refused('missing');
      claims = authenticate(token);
    } catch (error) {
      reject(error, response, next);
      return;
    }
    if (isClaims(claims)) {
      request.claims = claims;
      next();
      return;
    }
    /** @param {Claims} verified */
    const accept = (verified) => {
      request.claims = verified;
      next();
    };
    awaitClaims(claims)
      .then(accept, (error) => reject(error, response, next))
      .catch((error) => next(toError(error)));
  };
}

/** @param {unknown} pending */
async function awaitClaims(pending) {
  return parseClaims(await pending);
}

/**
 * Express and Fastify go on with the request if `next` gets a falsy value. Express also does for the string "route".
 * @param {unknown} thrown
 */
function toError(thrown) {
  return typeof thrown === 'object' && thrown ? thrown : new Error('the token was not verified', { cause: thrown });
}

/**
 * @param {Mesh & { [INTERNALS]?: Internals }} mesh A fake has only the public methods.
 * @param {GuardOptions} options
 * @returns {(token: string) => Claims | Promise<Claims>}
 */
function createAuthenticator(mesh, options = {}) {
  if (typeof mesh?.check !== 'function') throw invalidArgument('the first argument must be the result of follow');
  rejectUnknownOptions(options, ['verify', ...VERIFY_OPTIONS]);
  // A rest pattern would drop inherited options, such as the getters of a class.
  const { verify, whenBlind, maxAge, fallback } = options;
  const verifyOptions = { scopes: options.scopes, whenBlind, maxAge, fallback };
  const { scopes } = parseVerifyOptions(verifyOptions);
  const internals = mesh[INTERNALS];
  if (!('verify' in options)) {
    return internals?.bind(verifyOptions) ?? (async (token) => mesh.verify(token, verifyOptions));
  }
  if (typeof verify !== 'function') throw invalidArgument('verify must be a function that returns the claims');
  if (maxAge !== undefined || fallback) throw invalidArgument('maxAge and fallback cannot be combined with verify');
  return createLocalVerifier(mesh, verify, { whenBlind, scopes, reporter: internals?.reporter });
}

/**
 * @param {Refused} error
 * @returns {Rejection}
 */
function toRejection({ reason, status, headers }) {
  const body = JSON.stringify({ error: reason, error_description: DESCRIPTIONS[reason] });
  return { status, headers: { ...headers, 'Content-Type': 'application/json' }, body };
}

module.exports = { createGuard };

'use strict';

// Authenticates a request. The adapters only translate a rejection for their framework.

const {
  VERIFY_OPTIONS,
  parseBearer,
  parseDuration,
  parseFlag,
  parseVerifyOptions,
  rejectUnknownOptions,
} = require('../arguments.js');
const { isClaims, parseClaims } = require('../claims.js');
const { Refused, describeReason, invalidArgument } = require('../errors.js');
const { createLocalVerifier } = require('../local.js');
const { guardEventStream } = require('./event-streams.js');
const { internalsOf } = require('./internals.js');
const { rejectMisuse } = require('./misuse.js');
const { rawResponseOf, varyByToken } = require('./responses.js');
const { TOKEN_OPTIONS, chooseToken, createTokenFinder } = require('./tokens.js');

/** @import { AdapterMesh, Claims, GuardOptions, RequestHeaders } from '../../types/index.js' */
/** @import { StartWatch } from './event-streams.js' */
/** @import { Internals } from './internals.js' */
/** @typedef {{ status: number, headers: Record<string, string>, body: Record<string, string>, cause: Refused }} Rejection */
/** @typedef {{ headers: RequestHeaders, method?: string, claims?: Claims }} Request */
/** @typedef {(error?: any) => void} Next */
/** @typedef {(response: unknown, startWatch: StartWatch, token: string) => void} GuardStream */

/**
 * @template Response
 * @typedef {(response: Response, rejection: Rejection, next: Next) => void} SendRejection
 */

const GUARD_OPTIONS = ['verify', 'optional', 'resourceMetadata', 'streamGrace', ...TOKEN_OPTIONS, ...VERIFY_OPTIONS];
/** In milliseconds. */
const DEFAULT_STREAM_GRACE = 300_000;

/**
 * Returns a middleware that sets `request.claims`. On a hit, it calls `next` before it returns.
 *
 * It is not an async function. Express 4 ignores a rejected promise, and Node.js then ends the process. After an async
 * hook, Fastify could run the handler while a rejection is still being sent.
 * @template Response
 * @param {SendRejection<Response>} sendRejection
 * @param {AdapterMesh} mesh
 * @param {GuardOptions} options
 * @param {GuardStream} guardStream
 * @returns {(request: Request, response: Response, next: Next) => void}
 */
function createGuard(sendRejection, mesh, options = {}, guardStream = guardEventStream) {
  if (typeof mesh?.check !== 'function') {
    throw invalidArgument('the first argument must be the result of follow, as in requireToken(mesh)');
  }
  rejectUnknownOptions(options, GUARD_OPTIONS);
  const internals = internalsOf(mesh);
  const isOptional = parseFlag(options.optional, 'optional');
  const hasOwnVerify = 'verify' in options;
  const metadataUrl = parseMetadataUrl(options.resourceMetadata);
  const streamGrace = parseDuration(options.streamGrace, 'streamGrace') ?? DEFAULT_STREAM_GRACE;
  const strictFinder = createTokenFinder(options);
  const findToken = isOptional || options.cookie || options.websocketSubprotocol ? strictFinder : findBearer;
  const authenticate = createAuthenticator(internals, options);
  const { cookie, verify, fallback, maxAge, whenBlind } = options;
  const identify = createAuthenticator(
    internals,
    hasOwnVerify ? { verify, whenBlind } : { fallback, maxAge, whenBlind },
  );

  /** @type {(request: Request, response: Response, token: string, claims: Claims) => void} */
  const admit = (request, response, token, claims) => {
    request.claims = claims;
    /** @type {StartWatch} */
    const startWatch = (cancellation) => {
      // The client of a GET reconnects. Any other request may not be safe to repeat.
      const grace = request.method === 'GET' || request.method === 'HEAD' ? 0 : streamGrace;
      return {
        signal: internals.watch(token, cancellation, hasOwnVerify ? claims : undefined, { claims, grace }),
        hasOwnWatch: () => internals.hasOwnWatch?.(token),
      };
    };
    guardStream(response, startWatch, token);
  };

  /** @type {(error: unknown, response: Response, next: Next) => void} */
  const reject = (error, response, next) => {
    internals.counters?.count(error);
    if (error instanceof Refused) sendRejection(response, toRejection(error, metadataUrl), next);
    else next(toError(error));
  };

  /** @type {(request: Request, response: Response, next: Next, token: string, pending: unknown) => Promise<void>} */
  const awaitVerdict = async (request, response, next, token, pending) => {
    try {
      admit(request, response, token, parseClaims(await pending));
    } catch (error) {
      return reject(error, response, next);
    }
    next();
  };

  /** @type {(request: Request, response: Response, next: Next, chosen?: string) => void} */
  const decide = (request, response, next, chosen) => {
    try {
      const token = chosen ?? findToken(request.headers);
      if (typeof token === 'object') {
        chooseToken(token, identify)
          .then(
            (one) => decide(request, response, next, one),
            (error) => reject(error, response, next),
          )
          .catch((error) => next(toError(error)));
        return;
      }

      if (token) {
        const claims = authenticate(token);
        if (!isClaims(claims)) {
          awaitVerdict(request, response, next, token, claims).catch((error) => next(toError(error)));
          return;
        }
        admit(request, response, token, claims);
      } else if (!isOptional) {
        throw new Refused('missing');
      }
    } catch (error) {
      reject(error, response, next);
      return;
    }
    next();
  };

  // Express takes a function with four parameters for an error handler.
  return rejectMisuse((request, response, next) => {
    if (cookie) varyByToken(rawResponseOf(response));
    decide(request, response, next);
  });
}

/**
 * Where a request without this header is rejected anyway, a malformed one can count as missing.
 * @param {RequestHeaders} headers
 */
function findBearer({ authorization }) {
  return parseBearer(authorization ?? '');
}

/**
 * Express and Fastify go on with the request if `next` gets a falsy value. Express also does for the string "route".
 * @param {unknown} thrown
 */
function toError(thrown) {
  return typeof thrown === 'object' && thrown ? thrown : new Error('the token was not verified', { cause: thrown });
}

/**
 * @param {Internals} internals
 * @param {GuardOptions} options
 * @returns {(token: string) => Claims | Promise<Claims>}
 */
function createAuthenticator(internals, options) {
  // A rest pattern would drop inherited options, such as the getters of a class.
  const given = VERIFY_OPTIONS.filter((name) => name in options);
  const verifyOptions = Object.fromEntries(given.map((name) => [name, Reflect.get(options, name)]));
  const { scopes, requirements, whenBlind, maxAge } = parseVerifyOptions(verifyOptions);
  if (options.optional && scopes.length + requirements.length > 0) {
    throw invalidArgument('optional cannot be combined with scopes, roles or claims, which an anonymous request lacks');
  }
  if (!('verify' in options)) return internals.bind(verifyOptions);
  const { verify, fallback } = options;
  if (typeof verify !== 'function') throw invalidArgument('verify must be a function that returns the claims');
  if (maxAge !== undefined || fallback) throw invalidArgument('maxAge and fallback cannot be combined with verify');
  return createLocalVerifier(internals.check, verify, {
    whenBlind,
    scopes,
    requirements,
    reporter: internals.reporter,
  });
}

/** @param {string | URL | undefined} url */
function parseMetadataUrl(url) {
  // These characters are safe between the quotes of a header.
  if (url === undefined || /^https?:\/\/[!#-[\]-~]+$/.test(String(url))) return url?.toString();
  throw invalidArgument('resourceMetadata must be an http or https URL in ASCII, without spaces or quotes');
}

/**
 * @param {Refused} cause
 * @param {string | undefined} metadataUrl
 * @returns {Rejection}
 */
function toRejection(cause, metadataUrl) {
  const headers = { ...cause.headers };
  const challenge = headers['WWW-Authenticate'];
  if (challenge && metadataUrl) {
    headers['WWW-Authenticate'] += `${challenge === 'Bearer' ? '' : ','} resource_metadata="${metadataUrl}"`;
  }
  const body = { error: cause.reason, error_description: describeReason(cause.reason, cause.reasonCode) };
  return { status: cause.status, headers, body, cause };
}

module.exports = { GUARD_OPTIONS, createGuard };

/** The claims of a verified token. To type your own claims, add them to this interface in `declare module 'authmesh'`. */
export interface Claims {
  iss?: string;
  sub?: string;
  aud?: string | string[];
  exp?: number;
  nbf?: number;
  iat?: number;
  jti?: string;
  sid?: string;
  client_id?: string;
  azp?: string;
  /** The OAuth scopes, with spaces between them. */
  scope?: string;
  [claim: string]: unknown;
}

/** A claim matches a value if it equals the value, or has it as an element or as a key. */
export type ClaimValue = string | number | boolean;

/** What happens while revocations may be missing: accept tokens, accept them for some time, or reject them. */
export type WhenBlind = 'serve' | 'deny' | `serve ${number}${'ms' | 's' | 'm' | 'h'}`;

/** Why a token was rejected. */
export type Reason =
  'revoked' | 'issuer' | 'lifetime' | 'invalid' | 'missing' | 'insufficient_scope' | 'blind' | 'unavailable' | 'closed';

/** The part of `console`, pino or winston that the package uses. */
export interface Logger {
  info(message: string): void;
  warn(message: string): void;
  /** Gets each hit and miss while `isLevelEnabled('debug')` is true. With other loggers, set `NODE_DEBUG=authmesh`. */
  debug?(message: string): void;
  isLevelEnabled?(level: 'debug'): boolean;
}

/** PEM text, or the bytes of a file. */
type Pem = string | Uint8Array;

/** Options for `tls.connect`, which also receives any that are not listed here. */
export interface TlsOptions {
  /** The certificate authorities to trust, instead of the default ones. */
  ca?: Pem | Pem[];
  /** A client certificate. */
  cert?: Pem | Pem[];
  /** The private key of the client certificate. */
  key?: Pem | Pem[];
  /** The name to expect in the server's certificate. Default: the host of the address. */
  servername?: string;
  [option: string]: unknown;
}

export interface Options {
  /** The name of this service in `server.followers`. */
  client: string;
  /** The output of `authmesh client-secret NAME --follower`. `follow` throws if it is undefined. */
  secret: string | undefined;
  /** Default: "serve". Known revocations are always enforced. */
  whenBlind?: WhenBlind;
  /** Applies `whenBlind` if no node was reachable in the first 10 s, instead of rejecting every token. Default: false. */
  startBlind?: boolean;
  /** Default: process warnings of the type `AuthmeshWarning`. */
  logger?: Logger;
  /** For `https://` addresses. */
  tls?: TlsOptions;
  /** The maximum number of cached tokens. Default: 10,000. */
  cacheSize?: number;
}

/**
 * Verifies the signature, expiry, issuer and audience. Returns the claims, and throws if the token is invalid. If your
 * JWT library hides network errors, throw `new Refused('unavailable')` yourself. A `ReferenceError` reaches the
 * framework. An event stream treats the token as expired 30 s after its `exp`.
 */
export type Verify = (token: string) => object | Promise<object>;

/** To require no scopes, roles or claims, omit the option. Setting it to `undefined` is an error. */
export interface VerifyOptions {
  /** The OAuth scopes that the token must all have. */
  scopes?: readonly string[];
  /** The token must have all of these in its claim `roles`. */
  rolesAll?: readonly string[];
  /** The token must have one of these in its claim `roles`. */
  rolesAny?: readonly string[];
  /** Each of these claims must match one of its values. The node's named claims count. */
  claims?: Readonly<Record<string, ClaimValue | readonly ClaimValue[]>>;
  /** Each of these claims must match all of its values, as for Auth0's `permissions`. */
  claimsAll?: Readonly<Record<string, readonly ClaimValue[]>>;
  /** The maximum age of the node's verdict, in milliseconds. With 0, every call goes to a node. */
  maxAge?: number;
  /** Overrides `whenBlind` of `follow`. */
  whenBlind?: WhenBlind;
  /**
   * Runs if no node responds and the cache cannot serve the token, unless roles or claims are required. Its result goes
   * through `check`.
   */
  fallback?: Verify;
}

export interface WatchOptions {
  /** Ends the watch. Abort it when the stream closes. */
  signal?: AbortSignal;
}

export interface SignOutOptions {
  /** The reason, for the audit trail. */
  why?: string;
  /** Revokes the tokens and token records, and does not call the provider. Default: false. */
  tokensOnly?: boolean;
}

/** Whom to sign out. It must have exactly one of `subject`, `session` and `token`. */
export interface SignOut {
  /** A user's `sub`. */
  subject?: string;
  /** A session ID. */
  session?: string;
  /** One token, or an `Authorization` header. */
  token?: string;
  /** A session of the subject that stays valid. */
  exceptSession?: string;
  /** The issuer of the subject or session. Required if several providers accept this service's audience. */
  issuer?: string;
  /** The reason, for the audit trail. */
  why?: string;
  /** Revokes the tokens and token records, and does not call the provider. Default: false. */
  tokensOnly?: boolean;
}

/** A `SignOut` whose IDs may also be integers, which count in their decimal form. */
export interface SignOutTarget extends Omit<SignOut, 'subject' | 'session' | 'exceptSession'> {
  subject?: string | number | bigint;
  session?: string | number | bigint;
  exceptSession?: string | number | bigint;
}

/** One result of a sign-out, in words. */
export interface Effect {
  name: string;
  text: string;
  status: 'done' | 'info' | 'warning' | 'failed';
}

/** The result of a sign-out. It also has the other fields of the admin API's receipt, under the same names. */
export interface Receipt {
  state: 'committed' | 'unconfirmed';
  /** Whether the revocation is committed, and every configured step has succeeded. If not, the call rejects. */
  succeeded: boolean;
  /** Whether the sign-out has not succeeded, and repeating it can help. */
  retryable: boolean;
  /** Why the sign-out has not succeeded. */
  failure?: string;
  /** Whether no effect has the status `warning` or `failed`. */
  complete: boolean;
  effects: Effect[];
  [field: string]: unknown;
}

export interface ReadyOptions {
  /** The longest wait, in milliseconds. Default: 10 s, and no wait once an outage has lasted that long. */
  timeout?: number;
}

/** The state of a mesh, for health checks. */
export interface Status {
  /** For readiness probes: the mesh is loaded and open, and has no `setupError`. It stays true during an outage. */
  ready: boolean;
  /** Why no node will verify this service's tokens until someone corrects the configuration. */
  setupError: string | null;
  /** Whether the revocations have arrived. They stay in memory during an outage. */
  loaded: boolean;
  /** Whether every revocation that is older than 3 s is known. */
  coherent: boolean;
  /** Why the mesh is blind. `null` while it is coherent. */
  cause: string | null;
  /** When the mesh became blind. `null` while it is coherent. */
  blindSince: Date | null;
  /** The number of revocations in memory. */
  revocations: number;
  /** The number of lookups that the cache has decided without a call. */
  readonly hits: number;
  /** The number of all other lookups. */
  readonly misses: number;
  /** How many of the hits and misses were served while the mesh or the node was blind, or from an overdue result. */
  readonly stale: number;
  /** The number of rejected tokens, by `reasonCode`. */
  readonly rejections: Readonly<Record<string, number>>;
  /** The milliseconds that all misses have waited for nodes. */
  readonly missTime: number;
  /** The milliseconds for which the mesh has been blind, since it was first coherent. */
  readonly blindTime: number;
  /** The number of tokens in the cache. */
  readonly cached: number;
  /** The approximate memory of the cached tokens. Only a service's own mock may lack it. */
  readonly cacheBytes?: number;
  /** The same for the revocations. */
  readonly revocationBytes?: number;
}

/** A token cache with a copy of a cluster's revocations. The mesh is "blind" while it is not `coherent`. */
export class Mesh {
  private constructor();
  /** Whether every revocation that is older than 3 s is known. */
  readonly coherent: boolean;
  /**
   * Waits until the mesh is coherent, and resolves to whether the revocations have arrived.
   * Rejects with `SetupError` if they have not arrived because the address or the secret is wrong.
   */
  ready(options?: ReadyOptions): Promise<boolean>;
  /**
   * Resolves to the claims of a token or an `Authorization` header, from the cache or from a node. The claims of a node
   * are frozen. Rejects with `Refused`.
   */
  verify(token: string | null | undefined, options?: VerifyOptions): Promise<Readonly<Claims>>;
  /**
   * Resolves to the claims of a refresh token that this service has signed, if it meets the issuer's `refresh_rules`.
   * Sign the new token first, and send it only if this call passes.
   * Every call goes to a node, and `whenBlind` does not apply.
   * You can pass the claims to a sign-out. Do not copy them into a new token, because the node adds `iss` and `aud`.
   * Rejects with `Refused` if the token is invalid, revoked or an access token, or if no coherent node responds.
   */
  verifyRefreshToken(token: string | null | undefined): Promise<Readonly<Claims>>;
  /**
   * Signs the user of these verified claims out of all sessions. For an API key, that is its owner, and no key is revoked.
   * Rejects with `SignOutError` unless the revocation is committed, and every configured step has succeeded.
   */
  signOutUser(claims: object, options?: SignOutOptions): Promise<Receipt>;
  /** Like `signOutUser`, for only the session of these claims. It fails if they have no session ID. */
  signOutSession(claims: object, options?: SignOutOptions): Promise<Receipt>;
  /**
   * Revokes a token, or the tokens of an ID from elsewhere. This process rejects them as soon as the call has resolved.
   * Rejects with `SignOutError` unless the revocation is committed, and every configured step has succeeded.
   */
  signOut(target: SignOutTarget): Promise<Receipt>;
  /**
   * Returns a signal that is aborted with `Refused` when the token is revoked, expires or becomes invalid, or when the
   * mesh is closed. An outage does not abort it. `options.signal` aborts it too, with its own reason. While a token is
   * watched, the middleware waits 2 s before it ends any of this process's event streams with that token.
   */
  watch(token: string, options?: WatchOptions): AbortSignal;
  /**
   * Throws `Refused` if a verified token is revoked, or if that cannot be known. These rules also apply to the result
   * of a `verify` or `fallback` function:
   *
   * - The claims need `iss`. If your tokens omit it, add the issuer's `url`.
   * - With `[issuers.own]`, they also need `iat` and the user's ID, as a string or an integer. Copy an
   *   `issued_at_claim` to `iat`. If the issuer names a `subject`, the ID must be in that claim.
   * - An `iat` over 5 minutes in the future is invalid, and so is an ID that is too long to revoke.
   * - Other IDs that the claims lack come from the token's payload. If you replace a claim, a revocation of either
   *   value applies. Only `iss`, `iat` and `exp` count exactly as you pass them.
   *
   * A function's result is rejected if it has `cnf`. `check` accepts that claim, so the caller must have checked the
   * proof of possession.
   */
  check(token: string, claims: object, whenBlind?: WhenBlind): void;
  status(): Status;
  /**
   * Closes the connections, ends running calls and watches, and tells the node that this worker leaves on purpose.
   * `verify` and `check` then reject every token. Revocations still arrive while an event stream uses its `streamGrace`.
   */
  close(): void;
}

/** What an adapter needs from a wrapper or a mock of your own. Unlike `Mesh`, it gains no required methods. */
export type AdapterMesh = Pick<Mesh, 'verify' | 'check' | 'watch'> & Partial<Mesh>;

export interface RefusedOptions {
  /** Added to the message, but never to a header. */
  detail?: string;
  cause?: unknown;
  scopes?: readonly string[];
  reasonCode?: string;
}

/** The token must not be accepted. The error handlers of Express, Fastify, Koa and NestJS use its status. */
export class Refused extends Error {
  constructor(reason: Reason, options?: RefusedOptions);
  readonly reason: Reason;
  /** The node's own reason such as `expired`, or `insufficient_claims`. Otherwise it equals `reason`. */
  readonly reasonCode: string;
  readonly code: `ERR_AUTHMESH_${Uppercase<Reason>}`;
  readonly status: 401 | 403 | 503;
  readonly statusCode: 401 | 403 | 503;
  /** `WWW-Authenticate` or `Retry-After`. */
  readonly headers: Record<string, string>;
  /** Whether the message may be sent to the caller, as in the package http-errors. */
  readonly expose: boolean;
}

/** The revocations cannot be loaded, and waiting will not help: an address, a certificate or the secret is wrong. */
export class SetupError extends Error {
  readonly code: 'ERR_AUTHMESH_SETUP';
}

/** A sign-out has failed. Repeating it is safe. */
export class SignOutError extends Error {
  constructor(message: string, options?: { receipt?: Receipt; retryable?: boolean });
  readonly code: 'ERR_AUTHMESH_SIGN_OUT';
  /** Whether repeating the call can help. */
  readonly retryable: boolean;
  /** Set if a node has applied the revocation. */
  readonly receipt: Receipt | undefined;
}

/** The headers that can hold a token. */
export interface RequestHeaders {
  authorization?: string | undefined;
  cookie?: string | undefined;
  'sec-websocket-protocol'?: string | undefined;
}

/** Where to look for a token besides `Authorization`. */
export interface TokenOptions {
  /** The name of a cookie. The service then needs protection against CSRF, and must check the `Origin` of WebSockets. */
  cookie?: string;
  /** Reads the token after the subprotocol `bearer` in `Sec-WebSocket-Protocol`. Default: false. */
  websocketSubprotocol?: boolean;
}

/** The token of a request, such as a WebSocket's handshake. Throws `Refused` if it is malformed, or not the only one. */
export function findToken(request: { headers: RequestHeaders }, options?: TokenOptions): string | undefined;

/** Options of the adapters for Express, Fastify and NestJS. */
export interface GuardOptions extends VerifyOptions, TokenOptions {
  /** Admits a request without a token, and leaves its `claims` undefined. It excludes scopes, roles and claims. */
  optional?: boolean;
  /** The URL of the service's metadata (RFC 9728), which is added to `WWW-Authenticate`. */
  resourceMetadata?: string | URL;
  /**
   * For how many milliseconds an event stream may continue after its token has expired or the mesh was closed. It does
   * not apply to GET and HEAD, and a revocation still ends the stream. Default: 5 minutes.
   */
  streamGrace?: number;
  /** Verifies every token in this process, instead of a node and the cache. It excludes `maxAge` and `fallback`. */
  verify?: Verify;
}

/**
 * Follows the revocations of a cluster, at the address of a node or a load balancer, or at a list of addresses.
 * Tools that instrument or mock `node:http` also see the calls to the nodes, whose bodies contain tokens.
 */
export function follow(addresses: string | URL | readonly (string | URL)[], options: Options): Mesh;

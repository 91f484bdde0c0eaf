/** The claims of a verified token. */
export type Claims = Record<string, unknown>;

/** What `check` does while revocations may be missing: accept tokens, accept them for some time, or reject them. */
export type WhenBlind = 'serve' | 'deny' | `serve ${number}${'ms' | 's' | 'm' | 'h'}`;

/** Why a token was rejected. Only the Express and Fastify adapters use `missing` and `unavailable`. */
export type Reason = 'revoked' | 'issuer' | 'lifetime' | 'invalid' | 'missing' | 'blind' | 'unavailable';

/** The part of `console`, pino or winston that the package uses. */
export interface Logger {
  info(message: string): void;
  warn(message: string): void;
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
}

export interface ReadyOptions {
  /** The longest wait, in milliseconds. Default: 10 s, and no wait once an outage has lasted that long. */
  timeout?: number;
}

/** The state of a mesh, for health checks. */
export interface Status {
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
}

/** A copy of a cluster's revocations, which `follow` creates. The mesh is "blind" while it is not `coherent`. */
export class Mesh {
  private constructor();
  /** Whether every revocation that is older than 3 s is known. */
  readonly coherent: boolean;
  /**
   * Waits until the mesh is coherent, and resolves to whether the revocations have arrived.
   * Rejects with `SetupError` if they have not arrived because the address or the secret is wrong.
   */
  ready(options?: ReadyOptions): Promise<boolean>;
  /** Throws `Refused` if a verified token is revoked, or if that cannot be known. */
  check(token: string, claims: object, whenBlind?: WhenBlind): void;
  status(): Status;
  /** Closes the connection. The mesh becomes blind within 3 s. */
  close(): void;
}

/** The token must not be accepted. The error handlers of Express, Fastify, Koa and NestJS use its status. */
export class Refused extends Error {
  constructor(reason: Reason, options?: { detail?: string; cause?: unknown });
  readonly reason: Reason;
  readonly code: `ERR_AUTHMESH_${Uppercase<Reason>}`;
  readonly status: 401 | 503;
  readonly statusCode: 401 | 503;
  /** `WWW-Authenticate` or `Retry-After`. */
  readonly headers: Record<string, string>;
  /** Whether the message may be sent to the caller, as in the package http-errors. */
  readonly expose: boolean;
}

/** The revocations cannot be loaded, and waiting will not help: an address, a certificate or the secret is wrong. */
export class SetupError extends Error {
  readonly code: 'ERR_AUTHMESH_SETUP';
}

/** Options of the adapters for Express and Fastify. */
export interface GuardOptions {
  /** Verifies the signature, expiry, issuer and audience. Returns the claims, and throws if the token is invalid. */
  verify(token: string): object | Promise<object>;
  /** Overrides `whenBlind` of `follow` for these routes. */
  whenBlind?: WhenBlind;
}

/** Follows the revocations of a cluster, at the address of a node or a load balancer, or at a list of addresses. */
export function follow(addresses: string | URL | readonly (string | URL)[], options: Options): Mesh;

import type {
  Claims,
  Mesh,
  ReadyOptions,
  Receipt,
  SignOut,
  SignOutOptions,
  SignOutTarget,
  Status,
  VerifyOptions,
  WatchOptions,
  WhenBlind,
} from './index.js';

/** The settings of an issuer with `[issuers.own]`. Name its `subject` and `session` in the fake's `namedClaims`. */
export interface OwnTokens {
  /** The issuer's `url`. */
  issuer: string;
  /** Without it, the fake ignores `aud`. */
  audience?: string;
  claimRules?: readonly string[];
  /** Without them, no token is a refresh token. */
  refreshRules?: readonly string[];
  /** A JSON pointer to the time of issue, for tokens without `iat`. */
  issuedAtClaim?: string;
  /** In milliseconds, at most 7 days. Without it, the fake accepts any lifetime, but a node's default is 24 hours. */
  maxTokenLifetime?: number;
}

export interface FakeOptions {
  whenBlind?: WhenBlind;
  /** The issuer's named claims as JSON pointers, such as `{ roles: '/realm_access/roles' }` for Keycloak. */
  namedClaims?: Readonly<Record<string, string>>;
  /** The allowed clock skew for `exp`, `nbf` and `iat`, in milliseconds. Default: 30 s, as at a node. */
  leeway?: number;
  /** Makes the fake accept the JWTs that your application signs, **without checking their signatures**. */
  ownTokens?: OwnTokens;
}

/**
 * A mesh for unit tests. It needs no node. `verify` accepts the tokens of `issue`, and `check` any string.
 *
 * A test that freezes the clock must advance it by a second between a user's sign-out and their next sign-in.
 * A sign-out with claims that lack `iss` assumes your application's issuer, and fails if the fake has issued a token
 * for another one. Neither applies once the fake has issued a token without `iss`. The fake does not check `omits`.
 */
export class FakeMesh implements Mesh {
  constructor(options?: FakeOptions);
  readonly coherent: boolean;
  /** Each successful sign-out, as an argument of `signOut`. */
  readonly signOuts: readonly SignOut[];
  ready(options?: ReadyOptions): Promise<boolean>;
  verify(token: string | null | undefined, options?: VerifyOptions): Promise<Readonly<Claims>>;
  verifyRefreshToken(token: string | null | undefined): Promise<Readonly<Claims>>;
  /** Like a node, the fake returns from a user's sign-out only in the next second. */
  signOutUser(claims: object, options?: SignOutOptions): Promise<Receipt>;
  signOutSession(claims: object, options?: SignOutOptions): Promise<Receipt>;
  signOut(target: SignOutTarget): Promise<Receipt>;
  watch(token: string, options?: WatchOptions): AbortSignal;
  check(token: string, claims: object, whenBlind?: WhenBlind): void;
  status(): Status;
  close(): void;
  /** Returns a new token with these claims. It expires only if they include `exp`. */
  issue(claims: Record<string, unknown>): string;
  /** Revokes the tokens that have all of these claims and were issued up to now, for example `{ sub: 'alice' }`. */
  revoke(claims: Record<string, unknown>): void;
  /** Revokes one token. */
  revokeToken(token: string): void;
  /** Simulates an outage that began `milliseconds` ago. Default: 0. Sign-outs fail, and only verified tokens are cached. */
  goBlind(milliseconds?: number): void;
  /** Ends the outage. */
  recover(): void;
}

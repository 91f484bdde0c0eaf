import type { Claims, Mesh, ReadyOptions, Status, WhenBlind } from './index.js';

/** A mesh for unit tests. It needs no node, and accepts any string as a token until you revoke it. */
export class FakeMesh implements Mesh {
  constructor(options?: { whenBlind?: WhenBlind });
  readonly coherent: boolean;
  ready(options?: ReadyOptions): Promise<boolean>;
  check(token: string, claims: object, whenBlind?: WhenBlind): void;
  status(): Status;
  close(): void;
  /** Revokes the tokens that have all of these claims and were issued up to now, for example `{ sub: 'alice' }`. */
  revoke(claims: Claims): void;
  /** Revokes one token. */
  revokeToken(token: string): void;
  /** Simulates an outage that began `milliseconds` ago. Default: 0. */
  goBlind(milliseconds?: number): void;
  /** Ends the outage. */
  recover(): void;
}

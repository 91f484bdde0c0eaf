import type { AdapterMesh, Claims, GuardOptions, RequestHeaders } from './index.js';

declare module 'fastify' {
  interface FastifyRequest {
    /** The claims of the token. Set only on routes behind `requireToken`, and with `optional` only if there is one. */
    claims: Claims;
  }
}

/** The part of Fastify's reply that the hook uses. */
export interface Reply {
  code(status: number): unknown;
  headers(headers: Record<string, string>): unknown;
  send(body: string): unknown;
}

export type Hook = (
  request: { headers: RequestHeaders; claims?: Claims },
  reply: Reply,
  done: (error?: Error) => void,
) => void;

/** An `onRequest` hook for Fastify. It sets `request.claims`, or responds with 401, 403 or 503. */
export function requireToken(mesh: AdapterMesh, options?: GuardOptions): Hook;

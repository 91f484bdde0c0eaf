import type { AdapterMesh, Claims, GuardOptions, RequestHeaders } from './index.js';

declare global {
  namespace Express {
    interface Request {
      /** The claims of the token. Set only on routes behind `requireToken`, and with `optional` only if there is one. */
      claims: Claims;
    }
  }
}

/** The parts of a request and a response that the middleware uses. Node's own `http` module has them, too. */
export type Middleware = (
  request: { headers: RequestHeaders; claims?: Claims },
  response: { writeHead(status: number, headers: Record<string, string>): unknown; end(body: string): unknown },
  next: (error?: unknown) => void,
) => void;

/** Middleware for Express 4 and 5. It sets `request.claims`, or responds with 401, 403 or 503. */
export function requireToken(mesh: AdapterMesh, options?: GuardOptions): Middleware;

import type { Claims, GuardOptions, Mesh } from './index.js';

/** The type for `@Req()` behind the guard. With `optional`, use `Partial<AuthenticatedRequest>`. */
export interface AuthenticatedRequest {
  claims: Claims;
}

/** The part of NestJS's `ExecutionContext` that the guard uses. */
export interface Context {
  getType(): string;
  switchToHttp(): { getRequest(): unknown; getResponse(): unknown };
}

export interface Guard {
  canActivate(context: Context): Promise<boolean>;
}

/**
 * A guard for HTTP routes of NestJS, on Express and on Fastify. It sets `request.claims`, or throws NestJS's exception
 * for 401, 403 or 503, whose `cause` is the `Refused`.
 */
export function requireToken(mesh: Mesh, options?: GuardOptions): Guard;

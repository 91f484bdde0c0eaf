import type { AdapterMesh, Claims, GuardOptions, Options } from './index.js';

// biome-ignore lint/suspicious/noExplicitAny: only the service knows the types of its providers and messages.
type Untyped = any;
type Class<T> = new (...args: Untyped[]) => T;

/** The start fails if `url`, `client` or `secret` is undefined, unless a test overrides `Mesh`. */
export interface AuthmeshModuleOptions extends Omit<Options, 'client'> {
  /** The address of a node or a load balancer. Several addresses are an array, or have commas between them. */
  url: string | URL | readonly (string | URL)[] | undefined;
  /** The name of this service in `server.followers`. */
  client: string | undefined;
  /** Defaults for every handler, such as `cookie`. With a cookie, check the `Origin` of all WebSockets yourself. */
  guard?: Omit<GuardOptions, 'optional' | 'scopes' | 'rolesAll' | 'rolesAny' | 'claims' | 'claimsAll'>;
  /** Finds the token in the `@Payload()` or the `@Ctx()` of a microservice's message. Without it, no message has one. */
  messageToken?: (data: Untyped, context: Untyped) => string | undefined;
}

export interface AuthmeshOptionsFactory {
  createAuthmeshOptions(): AuthmeshModuleOptions | Promise<AuthmeshModuleOptions>;
}

export interface AuthmeshModuleAsyncOptions {
  imports?: Untyped[];
  inject?: Untyped[];
  useFactory?: (...args: Untyped[]) => AuthmeshModuleOptions | Promise<AuthmeshModuleOptions>;
  useClass?: Class<AuthmeshOptionsFactory>;
  useExisting?: Class<AuthmeshOptionsFactory>;
}

/** A global module. It requires a token wherever there is no `@Public()`, provides `Mesh`, and closes it at shutdown. */
export class AuthmeshModule {
  private constructor();
  static forRoot(options: AuthmeshModuleOptions): { module: Class<unknown> };
  static forRootAsync(options: AuthmeshModuleAsyncOptions): { module: Class<unknown> };
}

/**
 * The guard of `AuthmeshModule`, which must be imported too. List it as an `APP_GUARD` before one of your own that
 * reads `request.claims`. A request is still checked only once. A guard in `@UseGuards` or `useGlobalGuards` always
 * runs after it.
 */
export class AuthmeshGuard {
  constructor(mesh: AdapterMesh, options?: Pick<AuthmeshModuleOptions, 'guard' | 'messageToken'>);
  canActivate(context: Context): boolean | Promise<boolean>;
}

/**
 * Admits everybody to a class or a method, and reads no token. A method's own decorator takes precedence.
 * It does not cover the methods that a subclass adds or overrides.
 */
export function Public(): ClassDecorator & MethodDecorator;

/**
 * Requires a token that meets the options. The requirements of a method add to those of its class, and a subclass
 * inherits them. A gateway needs its own decorator, even if it extends a public one.
 *
 * A rejected message causes a `WsException` in a gateway, which NestJS 11 does not send to a ws client. In a
 * microservice, it causes an `RpcException` with `statusCode` and gRPC's `code`.
 */
export function RequireToken(options?: GuardOptions): ClassDecorator & MethodDecorator;

/** Passes the caller's claims to a handler, or one of them. The value is undefined if no token was checked. */
export function TokenClaims(name?: string, ...pipes: object[]): ParameterDecorator;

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
 * A guard for HTTP routes that needs no module, and ignores `@Public()`. It sets `request.claims`, or throws
 * NestJS's exception for 401, 403 or 503, whose `cause` is the `Refused`. On Fastify, the Express middleware cannot
 * replace it.
 */
export function requireToken(mesh: AdapterMesh, options?: GuardOptions): Guard;

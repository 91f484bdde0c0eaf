// A user's own mesh from before `verifyRefreshToken`. It must compile as it is, so never add a method.

import type * as authmesh from 'authmesh';
import * as express from 'authmesh/express';
import * as fastify from 'authmesh/fastify';
import * as nestjs from 'authmesh/nestjs';

interface OwnMesh {
  readonly coherent: boolean;
  ready(options?: authmesh.ReadyOptions): Promise<boolean>;
  verify(token: string | null | undefined, options?: authmesh.VerifyOptions): Promise<Readonly<authmesh.Claims>>;
  signOutUser(claims: object, options?: authmesh.SignOutOptions): Promise<authmesh.Receipt>;
  signOutSession(claims: object, options?: authmesh.SignOutOptions): Promise<authmesh.Receipt>;
  signOut(target: authmesh.SignOut): Promise<authmesh.Receipt>;
  watch(token: string, options?: authmesh.WatchOptions): AbortSignal;
  check(token: string, claims: object, whenBlind?: authmesh.WhenBlind): void;
  status(): authmesh.Status;
  close(): void;
}

declare const mesh: OwnMesh;

express.requireToken(mesh);
fastify.requireToken(mesh);
nestjs.requireToken(mesh);
express.requireToken({ ...mesh, close() {} });
// @ts-expect-error: an adapter also calls `check` and `watch`.
express.requireToken({ verify: mesh.verify });

export const completed: authmesh.Mesh = { ...mesh, verifyRefreshToken: mesh.verify };
export const subjectOf = (target: authmesh.SignOut): string | undefined => target.subject;

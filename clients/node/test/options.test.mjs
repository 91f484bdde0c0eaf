// Tests required claims, optional authentication, and the places of a token.

import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { it } from 'node:test';

import { requireToken } from 'authmesh/express';
import { FakeMesh } from 'authmesh/testing';

import { jwt, send, setUp, unreachable } from './scripted.mjs';

const BAD_ARGUMENT = { code: 'ERR_AUTHMESH_ARGUMENT' };
const statusOf = async (mesh, token, options) => (await send(requireToken(mesh, options), token))[0];

it('matches claims as the vectors say, from a node, the service and the fake', async (t) => {
  const { node, mesh } = await setUp(t);
  const fake = new FakeMesh();
  for (const { claim, value, matches } of JSON.parse(readFileSync('vectors.json')).required_claims) {
    const claims = { claim: value };
    node.onCall = (call) => call.accept({ claims: { claim }, tag: 'a' });
    const statuses = [
      await statusOf(mesh, 'alice', { claims, maxAge: 0 }),
      await statusOf(fake, 'alice', { claims, verify: () => ({ claim }) }),
      await statusOf(fake, fake.issue({ claim }), { claims }),
    ];
    assert.deepEqual(statuses, Array(3).fill(matches ? 200 : 403), JSON.stringify([claim, value]));
  }
});

it('requires all or any values, and prefers named claims', async (t) => {
  const { node, mesh } = await setUp(t);
  const claims = { roles: ['a', 'b'], level: 2, tenant: 'own', team: 'own' };
  node.onCall = (call) => call.accept({ claims, named: { tenant: 'acme', team: null } });
  for (const [met, unmet] of [
    [{ rolesAny: ['x', 'a'] }, { rolesAny: ['x'] }],
    [{ rolesAll: ['a', 'b'] }, { rolesAll: ['a', 'x'] }],
    [{ claimsAll: { roles: ['a', 'b'] } }, { claimsAll: { roles: ['a', 'x'] } }],
    [{ claims: { level: [1, 2], tenant: 'acme' } }, { claims: { level: 2, tenant: 'own' } }],
    [{ claims: {} }, { claims: { team: 'own' } }],
  ]) {
    await mesh.verify('alice', met);
    const headers = { 'WWW-Authenticate': 'Bearer error="insufficient_scope"' };
    await assert.rejects(mesh.verify('alice', unmet), { status: 403, reasonCode: 'insufficient_claims', headers });
  }
  node.onCall = unreachable;
  const bob = jwt('bob');
  assert.equal(
    await statusOf(mesh, bob.token, { rolesAny: ['a'], fallback: () => ({ ...bob.claims, ...claims }) }),
    503,
  );
});

it('refuses options that it cannot enforce', () => {
  const claims = [null, 'a', ['a'], new Map([['a', 'b']]), Object.create({ a: 'b' }), { a: undefined }, { a: [] }];
  for (const options of [
    ...claims.map((value) => ({ claims: value })),
    { rolesAny: [] },
    { rolesAll: new Set(['a']) },
    { claimsAll: { a: undefined } },
    { optional: 'false' },
    { optional: true, scopes: ['a'] },
    { optional: true, rolesAny: ['a'] },
    ...[-1, '5m', null, NaN, Infinity].map((streamGrace) => ({ streamGrace })),
    { cookie: true },
    { websocketSubprotocol: 'bearer' },
    { resourceMetadata: 'https://a.example/"' },
  ]) {
    assert.throws(() => requireToken(new FakeMesh(), options), BAD_ARGUMENT, JSON.stringify(options));
  }
});

it('finds the one token of a request, and admits none only if that is optional', async (t) => {
  const { node, mesh } = await setUp(t);
  node.onCall = (call) => (call.body.token === 'bad' ? call.reject('expired') : call.accept());
  const outcome = (options, request) =>
    new Promise((resolve) => {
      requireToken(mesh, options)(request, { writeHead: resolve, end() {} }, (error) =>
        resolve(error ?? request.claims?.sub),
      );
    });
  const options = { cookie: 'id', websocketSubprotocol: true };
  for (const [authorization, cookie, protocols, expected] of [
    ['', 'id=; xid=a', 'feed', undefined],
    ['Basic a', '', '', undefined],
    ['Bearer bad', '', '', 401],
    ['Bearer a b', '', '', 401],
    ['Bearer\ta', 'id=a', '', 401],
    ['Basic b', 'x=b; id="a=="; id=a==; id=%', '', 'a=='],
    ['Bearer a', 'id=a', '', 'a'],
    ['Bearer a', 'id=b', '', 401],
    ['', 'id=a; id=b', '', 401],
    ['', 'id=a', 'Bearer, a, feed', 'a'],
    ['Bearer a', '', 'bearer, a', 401],
    ['', '', 'feed, bearer', 401],
    ['', '', 'bearer, a, bearer, a', 401],
  ]) {
    const headers = { authorization, cookie, 'sec-websocket-protocol': protocols };
    assert.equal(await outcome({ ...options, optional: true }, { headers }), expected, JSON.stringify(headers));
    assert.equal(await outcome(options, { headers }), expected ?? 401);
    if (!authorization) assert.equal(await outcome({ optional: true }, { headers }), undefined);
  }
});

it('tolerates stale cookies as forward auth does', async () => {
  const mesh = new FakeMesh();
  const old = mesh.issue({ sub: 'ann', exp: 2 ** 40 });
  const ann = mesh.issue({ sub: 'ann', exp: 2 ** 41, scope: 'a' });
  const guard = requireToken(mesh, { cookie: 'id', scopes: ['a'] });
  const status = (token, cookies) =>
    new Promise((resolve) => {
      const headers = { authorization: token && `Bearer ${token}`, cookie: `id=${cookies.join('; id=')}` };
      guard({ headers }, { writeHead: resolve, end() {} }, (error) => resolve(error ?? 200));
    });
  for (const [token, cookies, expected] of [
    ['', ['bad', old, ann], 200],
    ['', ['a', 'b'], 401],
    [old, [ann], 403],
    ['bad', [ann], 401],
    [ann, [mesh.issue({ sub: 'ben' })], 401],
    [ann, ['a', 'b', 'c'], 200],
    [ann, ['a', 'b', 'c', 'd'], 401],
  ]) {
    assert.equal(await status(token, cookies), expected);
  }
  mesh.goBlind();
  assert.equal(await status(ann, ['unseen']), 503);
});

it('adds the resource metadata to a challenge', async () => {
  const [, challenge] = await send(requireToken(new FakeMesh(), { resourceMetadata: 'https://a.example/m' }), 'bad');
  assert.match(challenge, /^Bearer error="invalid_token", .*", resource_metadata="https:\/\/a.example\/m"$/);
});

it("throws NestJS's exceptions, and guards only HTTP", async (t) => {
  if (!process.features.require_module) return t.skip('this NestJS needs Node.js 20.19, 22.12 or newer');
  const { UnauthorizedException } = await import('@nestjs/common');
  const guard = (await import('authmesh/nestjs')).requireToken(new FakeMesh());
  const switchToHttp = () => ({ getRequest: () => ({ headers: {} }), getResponse: () => ({ header() {} }) });
  await assert.rejects(guard.canActivate({ getType: () => 'http', switchToHttp }), UnauthorizedException);
  await assert.rejects(guard.canActivate({ getType: () => 'rpc', switchToHttp }), BAD_ARGUMENT);
});

it('takes no missing value for the absence of a rule', async (t) => {
  const names = ['scopes', 'rolesAll', 'rolesAny', 'claims', 'claimsAll'];
  const missing = names.flatMap((name) => [
    { [name]: undefined },
    { [name]: null },
    Object.create({ [name]: undefined }),
  ]);
  for (const mesh of [(await setUp(t)).mesh, new FakeMesh()]) {
    for (const options of [...missing, { rolesAll: [] }, { rolesAll: [undefined] }, { claimsAll: { a: [] } }]) {
      assert.throws(() => requireToken(mesh, options), BAD_ARGUMENT);
      await assert.rejects(mesh.verify('alice', options), BAD_ARGUMENT);
    }
  }
});

// Tests required claims, optional authentication, the places of a token, and event streams.

import assert from 'node:assert/strict';
import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import http from 'node:http';
import { text } from 'node:stream/consumers';
import { it } from 'node:test';

import { requireToken } from 'authmesh/express';
import { FakeMesh } from 'authmesh/testing';

import { jwt, mark, send, setUp, unreachable, until } from './scripted.mjs';
import { serve } from './support.mjs';

const BAD_ARGUMENT = { code: 'ERR_AUTHMESH_ARGUMENT' };
const EVENTS = 'text/event-stream';
const statusOf = async (mesh, token, options) => (await send(requireToken(mesh, options), token))[0];

it('matches claims as the vectors say, from a node, the service and the fake', async (t) => {
  const { node, mesh } = await setUp(t);
  const fake = new FakeMesh();
  for (const { claim, value, matches } of JSON.parse(readFileSync('vectors.json')).required_claims) {
    const claims = { claim: value };
    node.onCall = (call) => call.accept({ claims: { claim } });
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

it("throws NestJS's exceptions, and guards only HTTP", async () => {
  const { UnauthorizedException } = await import('@nestjs/common');
  const guard = (await import('authmesh/nestjs')).requireToken(new FakeMesh());
  const switchToHttp = () => ({ getRequest: () => ({ headers: {} }), getResponse: () => ({ header() {} }) });
  await assert.rejects(guard.canActivate({ getType: () => 'http', switchToHttp }), UnauthorizedException);
  await assert.rejects(guard.canActivate({ getType: () => 'rpc', switchToHttp }), BAD_ARGUMENT);
});

/** Opens a response behind the middleware. `ended` resolves to its body, or to "aborted". */
async function open(t, middleware, token, setHeaders = (response) => response.setHeader('Content-Type', EVENTS)) {
  let sent;
  const url = await serve(t, (request, response) => {
    sent = response;
    t.after(() => response.destroy());
    middleware(request, response, () => setHeaders(response).write('open'));
  });
  const [received] = await once(
    http.get(url, { agent: false, headers: { authorization: `Bearer ${token}` } }),
    'response',
  );
  return { sent, received, ended: text(received).catch(() => 'aborted') };
}

it('aborts only the event streams of a revoked token', async (t) => {
  const { mesh, deliver } = await setUp(t);
  const guard = requireToken(mesh);
  const aborted = await Promise.all(
    [
      (response) => response.setHeader('Content-Type', 'Text/Event-Stream; charset=utf-8'),
      (response) => response.writeHead(200, { 'content-type': EVENTS }),
      (response) => response.writeHead(200, 'OK', ['Vary', 'Content-Type', 'Content-Type', EVENTS]),
      (response) => response.writeHead(200, [['Content-Type', EVENTS]]),
    ].map((setHeaders) => open(t, guard, 'alice', setHeaders)),
  );
  const kept = [await open(t, guard, 'bob'), await open(t, guard, 'alice', (response) => response.writeHead(200))];
  await deliver({ marks: [mark('alice')] });
  for (const { ended } of aborted) assert.equal(await ended, 'aborted');
  for (const { sent } of kept) sent.end(', bye');
  for (const { ended } of kept) assert.equal(await ended, 'open, bye');
});

it('gives a handler with its own watch a limited time for a last event', async (t) => {
  const { clock, mesh, deliver } = await setUp(t);
  const [polite, stuck, plain] = await Promise.all(
    ['ann', 'ann', 'ben'].map((one) => open(t, requireToken(mesh), one)),
  );
  mesh.watch('ann');
  await deliver({ marks: [mark('ann'), mark('ben')] });
  await plain.ended;
  polite.sent.end(', bye');
  assert.equal(await polite.ended, 'open, bye');
  await clock.advance(2000);
  assert.equal(await stuck.ended, 'aborted');
});

it('calls no node for the event stream of a token that the service has verified', async (t) => {
  const { node, mesh, deliver } = await setUp(t);
  const fake = new FakeMesh();
  const { token, claims, name } = jwt('alice');
  const streams = await Promise.all(
    [mesh, fake].map((one) => open(t, requireToken(one, { verify: () => claims }), token)),
  );
  await deliver({ claims: ['/org'], tags: [] });
  assert.ok(streams.every(({ sent }) => !sent.destroyed));
  await deliver({ marks: [mark(name)] });
  fake.revoke({ sub: 'alice' });
  for (const { ended } of streams) assert.equal(await ended, 'aborted');
  assert.equal(node.calls.length, 0);
});

it('releases the watch when the client leaves', async (t) => {
  const { clock, mesh } = await setUp(t);
  const timers = clock.timers.size;
  const { received } = await open(t, requireToken(mesh), 'alice');
  assert.equal(clock.timers.size, timers + 1);
  received.destroy();
  await until(() => clock.timers.size === timers);
});

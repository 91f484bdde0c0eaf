// Tests the adapters, the arguments of the cache's calls, and the fake.

import assert from 'node:assert/strict';
import { it } from 'node:test';

import { follow } from 'authmesh';
import { requireToken } from 'authmesh/express';
import { requireToken as requireTokenInFastify } from 'authmesh/fastify';
import { FakeMesh } from 'authmesh/testing';
import { jwtVerify } from 'jose';
import jsonwebtoken from 'jsonwebtoken';

import { jwt, MINUTE, send, setUp, stopClock, verdict } from './scripted.mjs';

it('passes a hit on before it returns', async (t) => {
  const { mesh } = await setUp(t);
  await mesh.verify('alice');
  for (const adapter of [requireToken, requireTokenInFastify]) {
    for (const authorization of ['Bearer alice', 'bearer  alice ', 'Bearer  alice']) {
      const [request, calls] = [{ headers: { authorization } }, []];
      adapter(mesh)(request, undefined, (...args) => calls.push(args));
      assert.deepEqual([calls, request.claims.sub], [[[]], 'alice']);
    }
  }
});

it('requires all scopes, from a node or from the service', async (t) => {
  const { mesh } = await setUp(t);
  const { token, claims } = jwt('alice');
  const forbidden = [403, 'Bearer error="insufficient_scope", scope="read rea"'];
  for (const granted of [undefined, { scope: 'read write' }, { scp: 'read write' }, { scp: ['read', 'write'] }]) {
    const own = granted && { verify: () => ({ ...claims, ...granted }) };
    assert.deepEqual(await send(requireToken(mesh, { ...own, scopes: ['read', 'rea'] }), token), forbidden);
    assert.deepEqual(await send(requireToken(mesh, { ...own, scopes: ['write', 'read'] }), token), [200]);
  }
});

it("logs why the service's own function failed, unless the token is at fault", async (t) => {
  const { clock, mesh } = await setUp(t);
  const { token } = jwt('alice');
  const status = async (verify) => (await send(requireToken(mesh, { verify }), token))[0];
  for (const verify of [() => jwtVerify(token, new Uint8Array(32)), () => jsonwebtoken.verify(token, 'key')]) {
    assert.deepEqual([await status(verify), mesh.lines], [401, []]);
  }
  const broken = () => Promise.reject(new TypeError(`no key for\n${token}`, { cause: new RangeError('too short') }));
  for (const _ of [1, 2]) assert.equal(await status(broken), 401);
  assert.equal(mesh.lines.length, 1);
  assert.match(mesh.lines[0], /TypeError: no key for\?\[token\], caused by RangeError: too short$/);
  await status(() => jsonwebtoken.verify(token, undefined));
  assert.match(mesh.lines[1], /key must be provided/);

  for (let n = 0; n < 100; n++) await status(() => Promise.reject(Object.assign(new Error(), { name: `E${n}` })));
  assert.equal(mesh.lines.length, 64);
  await clock.advance(MINUTE);
  await status(broken);
  assert.equal(mesh.lines.length, 65);
});

it('rejects bad arguments', async (t) => {
  const { node, mesh: real } = await setUp(t);
  const verify = () => ({});
  const expected = { code: 'ERR_AUTHMESH_ARGUMENT' };
  assert.throws(() => follow(node.url, { client: 'dev', secret: 's', cacheSize: 0 }), expected);
  for (const mesh of [real, new FakeMesh()]) {
    const scopes = ['read', ['a b'], ['a"'], ['']].map((value) => ({ scopes: value }));
    for (const options of [...scopes, { maxAge: -1 }, { maxAge: '5s' }, { max_age: 0 }, { fallback: true }]) {
      assert.throws(() => requireToken(mesh, options), expected);
      await assert.rejects(mesh.verify('alice', options), expected);
    }
    for (const options of [{ verify: undefined }, { verify, maxAge: 0 }, { verify, fallback: verify }]) {
      assert.throws(() => requireToken(mesh, options), expected);
    }
    const ambiguous = [{}, { subject: 'a', session: 's' }, { session: 's', exceptSession: 's' }];
    for (const target of [
      ...ambiguous,
      'alice',
      { subject: '' },
      { subject: 2 ** 53 },
      { subject: null },
      { token: 7 },
      { sub: 'alice' },
    ]) {
      await assert.rejects(mesh.signOut(target), expected);
    }
    assert.throws(() => mesh.watch('alice', { signal: new AbortController() }), expected);
  }
  assert.equal(node.calls.length, 0);
});

it('has a fake that verifies and signs out', async () => {
  const mesh = new FakeMesh();
  const tokens = ['s1', 's2', 's3', 's4'].map((sid) => mesh.issue({ sub: 'alice', sid, scope: 'read' }));
  const verdicts = () => Promise.all(tokens.map(async (token) => (await verdict(mesh.verify(token)))[0]));
  assert.deepEqual(await send(requireToken(mesh, { scopes: ['read'] }), tokens[0]), [200]);
  assert.equal(await verdict(mesh.verify(tokens[0], { scopes: ['write'] })), 'insufficient_scope');
  assert.equal(await verdict(mesh.verify('unknown')), 'invalid');
  const targets = [{ token: tokens[0] }, { session: 's2' }, { subject: 'alice', exceptSession: 's4' }];
  for (const [index, expected] of ['raaa', 'rraa', 'rrra'].entries()) {
    await mesh.signOut(targets[index]);
    assert.equal((await verdicts()).join(''), expected);
  }
  assert.deepEqual(mesh.signOuts, targets);
});

it('has a fake that simulates an outage', async () => {
  const mesh = new FakeMesh();
  const [cached, other] = [mesh.issue({ sub: 'alice' }), mesh.issue({ sub: 'bob' })];
  await mesh.verify(cached);
  mesh.goBlind();
  for (const [token, options, expected] of [
    [cached, {}, 'accepted'],
    [cached, { whenBlind: 'deny' }, 'blind'],
    [cached, { maxAge: 0 }, 'unavailable'],
    [other, {}, 'unavailable'],
    [other, { fallback: () => ({}) }, 'accepted'],
  ]) {
    assert.equal(await verdict(mesh.verify(token, options)), expected);
  }
  assert.equal(mesh.status().stale, 1);
  await assert.rejects(mesh.signOut({ subject: 'alice' }), { name: 'SignOutError' });
});

it('has a fake that ends watches', async (t) => {
  const [clock, mesh] = [stopClock(t), new FakeMesh()];
  const claims = [{ sub: 'alice' }, { exp: Date.now() / 1000 + 30 }, {}];
  const tokens = [...claims.map((one) => mesh.issue(one)), 'unknown'];
  const signals = tokens.map((token) => mesh.watch(token));
  mesh.revoke({ sub: 'alice' });
  await clock.advance(MINUTE);
  assert.equal(await verdict(mesh.verify(tokens[1])), 'invalid');
  mesh.close();
  assert.deepEqual(
    signals.map(({ reason }) => reason.reason),
    ['revoked', 'invalid', 'closed', 'invalid'],
  );
});

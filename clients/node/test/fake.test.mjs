// Tests that the fake reads a token as a node does.

import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { it } from 'node:test';

import { FakeMesh } from 'authmesh/testing';

import { SECOND, stopClock, verdict } from './scripted.mjs';

it("finds a named claim, and ignores the token's own claim of that name", async () => {
  const mesh = new FakeMesh({ namedClaims: { roles: '/realm_access/roles' } });
  const ask = (token) => verdict(mesh.verify(token, { rolesAny: ['admin'] }));
  const admin = { roles: ['admin'] };
  const tokens = [{ realm_access: admin }, { realm_access: admin, roles: [] }, admin].map((one) => mesh.issue(one));
  assert.deepEqual(await Promise.all(tokens.map(ask)), ['accepted', 'accepted', 'insufficient_scope']);
  assert.deepEqual([(await mesh.verify(tokens[0])).roles, (await mesh.verify(tokens[1])).roles], [['admin'], []]);
  mesh.revoke({ roles: 'admin' });
  assert.deepEqual(await Promise.all(tokens.map(ask)), ['revoked', 'revoked', 'insufficient_scope']);
  assert.throws(() => new FakeMesh({ namedClaims: { roles: 'realm_access.roles' } }), /JSON pointers/);
});

it('signs out by the named subject and session', async () => {
  const mesh = new FakeMesh({ namedClaims: { subject: '/oid', session: '/login' } });
  const tokens = ['a', 'b'].map((id) => mesh.issue({ oid: 'ann', sub: id, login: id }));
  const verdicts = () => Promise.all(tokens.map((token) => verdict(mesh.verify(token))));
  const claims = await mesh.verify(tokens[0]);
  await mesh.signOutSession(claims);
  assert.deepEqual(await verdicts(), ['revoked', 'accepted']);
  await mesh.signOutUser(claims);
  assert.deepEqual(await verdicts(), ['revoked', 'revoked']);
});

it('returns the claims in standard spelling', async () => {
  const [mesh, payload] = [new FakeMesh(), { scp: ['a', 'b c'], azp: 'shop' }];
  const claims = await mesh.verify(mesh.issue({ ...payload, email: null }));
  assert.deepEqual(claims, { ...payload, scope: 'a b%20c', client_id: 'shop' });
});

it('applies the leeway to exp, nbf and iat', async (t) => {
  const clock = stopClock(t);
  for (const leeway of [undefined, 5 * SECOND]) {
    const [mesh, now, seconds] = [new FakeMesh({ leeway }), Date.now() / SECOND, leeway ? 5 : 30];
    for (const name of ['nbf', 'iat']) {
      await mesh.verify(mesh.issue({ [name]: now + seconds }));
      await assert.rejects(mesh.verify(mesh.issue({ [name]: now + seconds + 1 })), { reasonCode: 'not_yet_valid' });
    }
    const token = mesh.issue({ exp: now });
    const signal = mesh.watch(token);
    await mesh.verify(token);
    await clock.advance(seconds * SECOND - 1);
    assert.deepEqual([await verdict(mesh.verify(token)), signal.aborted], ['accepted', false]);
    await clock.advance(1);
    assert.deepEqual([await verdict(mesh.verify(token)), signal.aborted], ['invalid', true]);
  }
});

it('counts rejections as the other packages do', async () => {
  for (const { claims, scopes, roles_any, counted_as } of JSON.parse(readFileSync('vectors.json')).rejections) {
    const mesh = new FakeMesh();
    await verdict(mesh.verify(mesh.issue(claims), { scopes, rolesAny: roles_any }));
    assert.deepEqual(mesh.status().rejections, counted_as ? { [counted_as]: 1 } : {});
  }
});

it('rejects an ID that is too long to revoke', async () => {
  const mesh = new FakeMesh({ namedClaims: { subject: '/uid' } });
  const longest = 'é'.repeat(512);
  for (const claim of ['sub', 'sid', 'jti', 'client_id', 'azp', 'uid']) {
    const ask = (id) => verdict(mesh.verify(mesh.issue({ sub: 'alice', [claim]: id })));
    assert.deepEqual([await ask(longest), await ask(`${longest}x`)], ['accepted', 'invalid'], claim);
  }
});

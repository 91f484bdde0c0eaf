// Tests that only a valid verdict lets a token pass, and that no restriction is ignored.

import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { it } from 'node:test';

import { requireToken } from 'authmesh/express';
import { FakeMesh } from 'authmesh/testing';

import { jwt, MINUTE, send, setUp, unreachable, verdict } from './scripted.mjs';
import { judge } from './support.mjs';

const BAD_ARGUMENT = { code: 'ERR_AUTHMESH_ARGUMENT' };
const statusOf = async (mesh, token, options) => (await send(requireToken(mesh, options), token))[0];

it('waits for the verdict if the global Promise is replaced', async (t) => {
  const { node, mesh } = await setUp(t);
  const Native = Promise;
  globalThis.Promise = class extends Native {};
  t.after(() => Object.assign(globalThis, { Promise: Native }));
  assert.equal(await statusOf(mesh, 'alice'), 200);
  node.onCall = (call) => call.reject('revoked');
  for (const one of [mesh, new FakeMesh()]) {
    assert.equal(await statusOf(one, 'bob'), 401);
    assert.throws(() => one.check('bob', Native.resolve({})), BAD_ARGUMENT);
  }
});

it('takes no other result of a wrapped mesh for a verdict', async () => {
  for (const verify of [() => {}, () => false, () => new Error(), () => Promise.reject()]) {
    assert.equal(await statusOf({ check() {}, verify }, 'alice'), 500, String(verify));
  }
});

for (const hasStream of [true, false]) {
  it(`takes no other result of verify for claims, ${hasStream ? 'with' : 'without'} a table`, async (t) => {
    const { clock, mesh } = await setUp(t, { hasStream, startBlind: !hasStream });
    if (!hasStream) await clock.advance(MINUTE);
    const { token, claims } = jwt('alice');
    const statuses = [];
    for (const result of [claims, {}, { active: false }, [], new Error('expired'), false]) {
      statuses.push(await statusOf(mesh, token, { verify: () => result }));
    }
    assert.deepEqual(statuses, [200, 401, 401, 500, 500, 500]);
  });
}

it('takes no malformed response for a verdict', async (t) => {
  const { node, ask } = await setUp(t);
  for (const fields of [{ names: [] }, { claims: [] }, { iat: 'today' }]) {
    node.onCall = (call) => call.accept(fields);
    assert.equal(await ask('alice'), 'unavailable');
  }
});

it('enforces inherited options, and refuses options that it cannot read', async (t) => {
  const { mesh } = await setUp(t);
  const options = { scopes: ['admin'] };
  assert.equal(await statusOf(mesh, 'alice', Object.create(options)), 403);
  for (const unreadable of [Promise.resolve(options), new Map(Object.entries(options)), new Set(['admin'])]) {
    assert.throws(() => requireToken(mesh, unreadable), BAD_ARGUMENT);
  }
  const fake = new FakeMesh();
  await fake.signOut(Object.assign(Object.create({ exceptSession: 's' }), { subject: 'alice' }));
  assert.deepEqual(fake.signOuts, [{ subject: 'alice', exceptSession: 's' }]);
});

it('rejects every token after close', async (t) => {
  const [{ mesh: real }, fake] = [await setUp(t), new FakeMesh()];
  const [cached, { token, claims }] = [fake.issue({}), jwt('alice')];
  for (const mesh of [real, fake]) {
    await mesh.verify(cached);
    mesh.close();
    assert.deepEqual([await verdict(mesh.verify(cached)), judge(mesh, token, claims)], ['closed', 'closed']);
  }
});

it('accepts a bound token only in check', async (t) => {
  const [{ node, mesh }, fake] = [await setUp(t), new FakeMesh()];
  node.onCall = unreachable;
  const { token, claims } = jwt('alice');
  for (const cnf of [null, { jkt: 'a' }, {}]) {
    const [own, expected] = [() => ({ ...claims, cnf }), cnf ? 401 : 200];
    assert.equal(await statusOf(mesh, token, { fallback: own }), expected);
    assert.equal(await statusOf(mesh, token, { verify: own }), expected);
    assert.equal(await statusOf(fake, fake.issue(own())), expected);
    assert.equal(judge(mesh, token, own()), 'accepted');
  }
});

it('revokes an integer ID, and rejects one that may have been rounded', async (t) => {
  const [{ mesh }, fake] = [await setUp(t), new FakeMesh()];
  const { token, claims } = jwt('alice');
  claims.sub = 2 ** 53;
  assert.deepEqual([judge(mesh, token, claims), judge(fake, token, claims)], ['invalid', 'invalid']);
  await fake.signOut({ subject: '42' });
  assert.equal(judge(fake, token, { sub: 42 }), 'revoked');
});

it('agrees with the vectors about scopes', async (t) => {
  const [{ node, mesh }, fake] = [await setUp(t), new FakeMesh()];
  for (const vector of JSON.parse(readFileSync('vectors.json')).scopes) {
    const { claims } = vector;
    const scopes = [vector.required];
    node.onCall = (call) => call.accept({ claims });
    const statuses = [
      await statusOf(mesh, 'alice', { scopes, maxAge: 0 }),
      await statusOf(fake, 'alice', { scopes, verify: () => claims }),
      await statusOf(fake, fake.issue(claims), { scopes }),
    ];
    const expected = [vector.in_response, vector.in_token, vector.in_token].map((is) => (is ? 200 : 403));
    assert.deepEqual(statuses, expected, JSON.stringify(claims));
  }
});

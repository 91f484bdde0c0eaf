// Tests the call for refresh tokens, and `check` for an application's own tokens, with a scripted node.

import assert from 'node:assert/strict';
import { it } from 'node:test';

import { KEY, mark, setUp, setUpPair, unreachable, verdict } from './scripted.mjs';
import { judge } from './support.mjs';

const { scopeNames } = await import(new URL('stream/names.js', import.meta.resolve('authmesh')));
const PATH = '/follow/verify/refresh';
const ISSUERS = [
  ['named', [[4, '/user_id']], false, true],
  ['plain', [], false, true],
  ['provider', [[4, '/oid']]],
];

const refresh = (mesh, token) => verdict(mesh.verifyRefreshToken(token));
const times = () => ({ iat: Date.now() / 1000, exp: Date.now() / 1000 + 60 });

it('neither caches nor shares the result for a refresh token', async (t) => {
  const { node, mesh, ask } = await setUp(t);
  node.hold();
  const results = Promise.all([ask('ann'), refresh(mesh, 'ann'), refresh(mesh, 'ann')]);
  await node.call(2);
  node.onCall = (call) => (call.path === PATH ? call.accept() : call.reject('wrong_type'));
  node.calls.forEach(node.onCall);
  assert.deepEqual(await results, ['invalid', 'accepted', 'accepted']);
  assert.equal((await mesh.verifyRefreshToken('ann')).sub, 'ann');
  assert.deepEqual([await ask('ann'), node.calls.length], ['invalid', 5]);
});

it('accepts a refresh token only from a coherent node', async (t) => {
  const { node, mesh, ask } = await setUp(t);
  await mesh.verify('ann');
  for (const [onCall, reason] of [
    [unreachable, 'unavailable'],
    [(call) => call.respond(503, { reason: 'blind' }), 'blind'],
    [(call) => call.respond(202, { pending: true }), 'unavailable'],
    [(call) => call.accept({ stale: true, blind: true }), 'blind'],
    [(call) => call.reject('wrong_type'), 'invalid'],
  ]) {
    node.onCall = onCall;
    assert.equal(await refresh(mesh, 'ann'), reason);
  }
  assert.deepEqual([mesh.status().rejections.wrong_type, await ask('ann')], [1, 'accepted']);
});

it('takes any value from a request as a refresh token', async (t) => {
  const { node, mesh } = await setUp(t);
  const reasons = await Promise.all([undefined, null, '', 7, {}, 'a\n'].map((value) => refresh(mesh, value)));
  assert.deepEqual([reasons.join(), node.calls], ['missing,missing,missing,invalid,invalid,invalid', []]);
  mesh.close();
  assert.equal(await refresh(mesh, 'ann'), 'closed');
});

it('lets a revocation overtake the response to a refresh token', async (t) => {
  const { node, mesh, deliver } = await setUp(t);
  node.hold();
  const results = Promise.all([refresh(mesh, 'ann'), refresh(mesh, 'ben')]);
  await node.call(1);
  await deliver({ claims: ['/org'], marks: [mark('ann'), mark('/orgben')] });
  node.onCall = (call) => call.accept();
  node.calls.forEach(node.onCall);
  assert.deepEqual(await results, ['revoked', 'revoked']);
});

it('skips a wrong address', async (t) => {
  const { nodes, mesh } = await setUpPair(t);
  nodes[0].onCall = (call) => call.respond(404);
  assert.equal(await refresh(mesh, 'ann'), 'accepted');
  nodes[1].onCall = nodes[0].onCall;
  await assert.rejects(mesh.verifyRefreshToken('ann'), { reason: 'unavailable', message: /has no path/ });
  assert.ok(mesh.status().ready);
});

it('rejects claims that a sign-out could miss', async (t) => {
  const { mesh, deliver } = await setUp(t);
  await deliver({ issuers: ISSUERS });
  for (const [claims, message] of [
    [{ user_id: 7 }, /no iss/],
    [{ iss: 'named', sub: 'ann' }, /ID at \/user_id/],
    [{ iss: 'named', user_id: 1.5 }, /ID at \/user_id/],
    [{ iss: 'named', user_id: 2 ** 53, sub: '7' }, /ID at \/user_id/],
    [{ iss: 'named', user_id: '' }, /ID at \/user_id/],
    [{ iss: 'plain', user_id: 7 }, /ID at \/sub/],
    [{ iss: 'plain', sub: 7, iat: undefined }, /need iat/],
    [{ iss: 'plain', sub: 7, iat: 'now' }, /need iat/],
  ]) {
    assert.throws(() => mesh.check('e30.a.b', { ...times(), ...claims }), { status: 401, message });
  }
  assert.equal(judge(mesh, 'e30.a.b', { iss: 'provider', exp: times().exp }), 'accepted');
});

it('lets the named claim replace sub', async (t) => {
  const { mesh, deliver } = await setUp(t);
  const names = scopeNames(Buffer.from(KEY, 'base64url'), { extraClaims: [] }, [], 'e30.a.b', { iss: 'named', sub: 7 });
  await deliver({ issuers: ISSUERS, marks: [mark(names.at(-1))] });
  const ask = (user_id, sub) => judge(mesh, `e30.${sub}.b`, { ...times(), iss: 'named', user_id, sub });
  assert.deepEqual([ask(7, '8'), ask(8, '7')], ['revoked', 'accepted']);
});

// Tests the sign-out of a caller: its failures and the fake.

import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { it } from 'node:test';

import { FakeMesh } from 'authmesh/testing';

import { ISSUER, mark, setUp, verdict } from './scripted.mjs';

const VECTORS = JSON.parse(readFileSync('vectors.json')).sign_outs;
const ALICE = { iss: ISSUER, sub: 'alice' };

it('applies the marks, and fails unless the sign-out has succeeded', async (t) => {
  const { node, mesh, ask } = await setUp(t);
  const calls = { user: () => mesh.signOutUser(ALICE, { why: 'left' }), id: () => mesh.signOut({ subject: 'alice' }) };
  for (const [kind, signOut] of Object.entries(calls)) {
    for (const [index, { receipt, succeeded, retryable }] of VECTORS.receipts.entries()) {
      node.onCall = (call) => (call.body.token ? call.accept() : call.signOut([mark(`${kind}${index}`)], receipt));
      const result = await signOut().catch((error) => error);
      const outcome = [!(result instanceof Error), (result.receipt ?? result).succeeded, result.retryable];
      assert.deepEqual(outcome, [succeeded, succeeded, retryable], JSON.stringify({ kind, receipt }));
      assert.equal(await ask(`${kind}${index}`), 'revoked');
    }
  }
  assert.deepEqual(node.calls[0].body, { claims: ALICE, why: 'left' });
});

it('says whether repeating a call without a receipt can help', async (t) => {
  const { node, mesh } = await setUp(t);
  for (const status of [400, 401, 403, 404, 502, 503]) {
    node.onCall = (call) => call.respond(status);
    const expected = { retryable: status > 500, receipt: undefined };
    await assert.rejects(mesh.signOutUser(ALICE), expected);
    await assert.rejects(mesh.signOut({ subject: 'alice' }), expected);
  }
  await assert.rejects(mesh.signOutUser({ ...ALICE, sub: 2 ** 53 }), { retryable: false });
  for (const args of [['alice'], [ALICE, { exceptSession: 's' }], [ALICE, 'left']]) {
    await assert.rejects(mesh.signOutUser(...args), { code: 'ERR_AUTHMESH_ARGUMENT' });
  }
  mesh.close();
  await assert.rejects(mesh.signOutUser(ALICE), { retryable: false });
});

it('has a fake that signs out callers', async () => {
  const mesh = new FakeMesh();
  const key = { ...ALICE, iss: `${ISSUER}/api-keys` };
  const tokens = [{ ...ALICE, sid: 'a' }, { ...ALICE, sid: 'b' }, key].map((claims) => mesh.issue(claims));
  const verdicts = () => Promise.all(tokens.map((token) => verdict(mesh.verify(token))));
  assert.equal((await mesh.signOutSession(await mesh.verify(tokens[0]))).succeeded, true);
  assert.deepEqual(await verdicts(), ['revoked', 'accepted', 'accepted']);
  await assert.rejects(mesh.signOutSession(key), { retryable: false });
  for (const signOut of [() => mesh.signOutUser(key, { why: 'left' }), () => mesh.signOut({ subject: 'alice' })]) {
    await signOut();
    assert.deepEqual(await verdicts(), ['revoked', 'revoked', 'accepted']);
  }
  assert.deepEqual(mesh.signOuts[1], { subject: 'alice', issuer: ISSUER, why: 'left' });
  mesh.goBlind();
  await assert.rejects(mesh.signOutUser(ALICE), { retryable: true });
  mesh.close();
  await assert.rejects(mesh.signOutUser(ALICE), { retryable: false });
});

it('has a fake that accepts a token that it issues after the sign-out of a user', async () => {
  const mesh = new FakeMesh();
  const issue = () => mesh.issue({ ...ALICE, iat: Math.floor(Date.now() / 1000) });
  const old = issue();
  await mesh.signOutUser(ALICE);
  const tokens = [old, issue(), mesh.issue(ALICE)];
  const verdicts = await Promise.all(tokens.map((token) => verdict(mesh.verify(token))));
  assert.deepEqual(verdicts, ['revoked', 'accepted', 'accepted']);
});

it('sends tokensOnly only if it is set', async (t) => {
  const [{ node, mesh }, fake] = [await setUp(t), new FakeMesh()];
  for (const signOut of [
    (one, options) => one.signOutUser(ALICE, options),
    (one, options) => one.signOutSession({ ...ALICE, sid: 'a' }, options),
    (one, options) => one.signOut({ session: 'a', ...options }),
  ]) {
    node.onCall = (call) => call.signOut([]);
    for (const tokensOnly of [true, false]) {
      for (const one of [mesh, fake]) await signOut(one, { tokensOnly });
      assert.equal(node.calls.at(-1).body.tokens_only, tokensOnly || undefined);
      assert.equal(fake.signOuts.at(-1).tokensOnly, tokensOnly || undefined);
    }
    await assert.rejects(signOut(mesh, { tokensOnly: 'false' }), /true or false/);
  }
});

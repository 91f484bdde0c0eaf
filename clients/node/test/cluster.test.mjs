// Tests the token cache against `authmesh serve --dev`.

import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { it } from 'node:test';
import { promisify } from 'node:util';

import { verdict } from './scripted.mjs';
import { eventually, issue, NODES, start } from './support.mjs';

async function admin(method, path, body) {
  const headers = { authorization: `Bearer ${process.env.ADMIN_TOKEN}` };
  const response = await fetch(process.env.ADMIN + path, { method, headers, body: JSON.stringify(body) });
  assert.ok(response.ok, `${method} ${path}: status ${response.status}`);
  return response.json();
}

async function startReady(t, addresses) {
  const mesh = start(t, addresses);
  await mesh.ready({ timeout: 60_000 });
  return mesh;
}

it('signs a user out in this process and in others', async (t) => {
  const [here, there] = await Promise.all(NODES.map((url) => startReady(t, url)));
  const [token, claims] = await issue('node-cache-user');
  for (const mesh of [here, there]) assert.deepEqual(await mesh.verify(token), claims);
  assert.equal(await verdict(here.verify(`${token}x`)), 'invalid');
  const signal = there.watch(token);
  assert.equal((await here.signOut({ subject: claims.sub, why: 'a test' })).state, 'committed');
  assert.equal(await verdict(here.verify(token)), 'revoked');
  await eventually(() => signal.aborted);
  assert.deepEqual([signal.reason.reason, await verdict(there.verify(token))], ['revoked', 'revoked']);
});

it('rejects an API key after it or its owner is revoked', async (t) => {
  const mesh = await startReady(t, NODES);
  for (const [owner, withdraw] of [
    ['node-cache-key', ({ sub }) => admin('DELETE', `/v1/tokens?kind=api-key&owner=${sub}`)],
    ['node-cache-owner', ({ sub, iss }) => admin('POST', '/v1/revocations', { subject: sub, issuer: iss })],
  ]) {
    const { value: key } = await admin('POST', '/v1/tokens', { kind: 'api-key', owner });
    const claims = await mesh.verify(key);
    assert.equal(claims.sub, owner);
    const signal = mesh.watch(key);
    await withdraw(claims);
    await eventually(() => signal.aborted);
    await assert.rejects(mesh.verify(key), { status: 401 });
  }
});

it('responds with 503 if the secret is wrong', async (t) => {
  const mesh = start(t, NODES, { secret: 'wrong' });
  await assert.rejects(mesh.verify('token'), { status: 503, message: /status 401.*secret/ });
  await assert.rejects(mesh.signOut({ subject: 'nobody' }), { name: 'SignOutError', message: /status 401.*secret/ });
});

it('keeps a process alive only while a call runs', async () => {
  const [token] = await issue('node-cache-exit');
  const script = `
    const mesh = require('authmesh').follow(process.argv[1], { client: 'dev', secret: process.env.AUTHMESH_SECRET });
    mesh.verify(process.argv[2]).then(({ sub }) => {
      console.log(sub);
      mesh.watch(process.argv[2]);
    });
    setTimeout(() => process.exit(1), 25_000).unref();`;
  const options = ['--input-type=commonjs', '-e', script, NODES[0], token];
  assert.equal((await promisify(execFile)(process.execPath, options)).stdout, 'node-cache-exit\n');
});

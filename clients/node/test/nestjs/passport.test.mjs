// Runs the manual's recipe for Passport behind a filter for all exceptions, with a real node.

import assert from 'node:assert/strict';
import { it } from 'node:test';
import { isDeepStrictEqual } from 'node:util';

import { NestFactory } from '@nestjs/core';
import { JwtService } from '@nestjs/jwt';
import { Mesh } from 'authmesh';
import request from 'supertest';

import { compile, copyPageSources } from './compile.mjs';
import { startOwnNode, startRelay } from './support.mjs';

const jwt = new JwtService();

function signIn(sub, options) {
  const sign = (type) => jwt.sign({ sub, type }, { secret: process.env.JWT_SECRET, expiresIn: 900, ...options });
  return { access: sign('access'), refresh: sign('refresh') };
}

/** Passport's strategies are global, so only the newest application may get requests. */
async function startApp(t, module) {
  const app = await NestFactory.create(module, { logger: false, abortOnError: false });
  t.after(() => app.close());
  await app.listen(0, '127.0.0.1');
  return app;
}

/** Sends each token to each route. In a response, the names of its claims replace a new token. */
async function sendAll(app, tokensByState) {
  const [client, responses] = [request(app.getHttpServer()), {}];
  for (const [state, tokens] of Object.entries(tokensByState)) {
    for (const [kind, token] of Object.entries(tokens)) {
      const get = (path) => client.get(path).auth(token, { type: 'bearer' });
      const routes = {
        '/me': await get('/me'),
        '/either': await get('/either'),
        '/either with a key': await get('/either').set('x-api-key', 'valid'),
        '/open': await get('/open'),
        '/refresh': await client.post('/refresh').send({ refresh: token }),
      };
      for (const [route, { status, body, headers }] of Object.entries(routes)) {
        if (body.access) body.access = Object.keys(jwt.decode(body.access));
        responses[`${state} ${kind} at ${route}`] = { status, body, headers: Object.keys(headers) };
      }
    }
  }
  return responses;
}

it('the recipe for Passport', async (t) => {
  copyPageSources('passport');
  await compile('passport.mts');
  const variables = await startOwnNode(t, 'sub');
  const relay = await startRelay(t, variables.AUTHMESH_URL);
  Object.assign(process.env, variables, { AUTHMESH_URL: relay.url });
  const { Before, After } = await import('./passport.mjs');

  const tokens = {
    valid: signIn(41),
    expired: signIn(41, { expiresIn: -2 }),
    forged: signIn(41, { secret: 'another' }),
    malformed: { access: 'no.token' },
    empty: { access: '' },
    'signed-out': signIn(42),
  };
  const before = await sendAll(await startApp(t, Before), tokens);

  const app = await startApp(t, After);
  const mesh = app.get(Mesh);
  t.after(() => mesh.close());
  await mesh.ready({ timeout: 60_000 });
  await request(app.getHttpServer())
    .post('/sign-out')
    .auth(tokens['signed-out'].access, { type: 'bearer' })
    .expect(204);
  const after = await sendAll(app, tokens);

  await t.test('changes only the responses to signed-out tokens, which count as expired', () => {
    const changed = Object.keys(before).filter((name) => !isDeepStrictEqual(before[name], after[name]));
    assert.deepEqual(changed, [
      'signed-out access at /me',
      'signed-out access at /either',
      'signed-out access at /either with a key',
      'signed-out refresh at /refresh',
    ]);
    for (const name of changed) assert.deepEqual(after[name], before[name.replace('signed-out', 'expired')], name);
  });

  await t.test('opens no protected route to a refresh token', () => {
    for (const route of ['/me', '/either']) {
      assert.equal(after[`valid access at ${route}`].status, 200);
      assert.equal(after[`valid refresh at ${route}`].status, 401);
    }
  });

  await t.test('responds to an outage with 503', async () => {
    relay.target = null;
    relay.cut();
    for (const [name, { status }] of Object.entries(await sendAll(app, { unseen: signIn(43) }))) {
      assert.equal(status, name.endsWith('/open') ? 200 : 503, name);
    }
  });
});

// Tests when and how the middleware ends an event stream.

import assert from 'node:assert/strict';
import { once } from 'node:events';
import http from 'node:http';
import http2 from 'node:http2';
import net from 'node:net';
import { text } from 'node:stream/consumers';
import { it } from 'node:test';
import { setImmediate as nextTurn } from 'node:timers/promises';

import { requireToken } from 'authmesh/express';
import { FakeMesh } from 'authmesh/testing';

import { HOUR, jwt, MINUTE, mark, SECOND, setUp, unreachable, until } from './scripted.mjs';
import { listen, serve } from './support.mjs';

const EVENTS = 'text/event-stream';
const startEvents = (response) => response.setHeader('Content-Type', EVENTS) ?? response;

/** Opens a response behind the middleware. `ended` resolves to its body, or to "aborted". */
async function open(t, middleware, token, setHeaders = startEvents, method = 'GET') {
  let sent;
  const url = await serve(t, (request, response) => {
    sent = response;
    t.after(() => response.destroy());
    middleware(request, response, () => setHeaders(response).write('open'));
  });
  const [received] = await once(
    http.get(url, { method, agent: false, headers: { authorization: `Bearer ${token}` } }),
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

const post = (t, middleware, token, setHeaders) => open(t, middleware, token, setHeaders, 'POST');

async function areOpen(...streams) {
  await nextTurn();
  return streams.map(({ sent }) => !sent.destroyed);
}

for (const cause of ['expiry', 'close']) {
  for (const kind of ['real', 'fake']) {
    it(`gives only a POST a grace period after ${cause}, in a ${kind} mesh`, async (t) => {
      const { clock, node, mesh: real } = await setUp(t);
      node.onCall = (call) => call.accept({ expires_in_ms: SECOND });
      const mesh = kind === 'real' ? real : new FakeMesh({ leeway: 0 });
      const token = mesh.issue?.({ exp: Date.now() / 1000 + 1 }) ?? 'alice';
      const streams = [await open(t, requireToken(mesh), token)];
      for (const options of [{ streamGrace: 0 }, { streamGrace: MINUTE }, {}]) {
        streams.push(await post(t, requireToken(mesh, options), token));
      }
      const explicit = mesh.watch(token);
      if (cause === 'close') mesh.close();
      else await clock.advance(SECOND);
      assert.ok(explicit.aborted);
      await clock.advance(MINUTE - 1);
      assert.deepEqual(await areOpen(...streams), [false, false, true, true]);
      mesh.close();
      await clock.advance(4 * MINUTE);
      assert.deepEqual(await areOpen(...streams), [false, false, false, true]);
      await clock.advance(1);
      assert.equal(await streams[3].ended, 'aborted');
    });
  }
}

it('ends the grace period of an uncached token at a revocation, or when its tag is removed', async (t) => {
  const { node, mesh, deliver } = await setUp(t, { tags: ['ann', 'ben', 'cy'] });
  node.onCall = (call) => call.accept({ ttl_ms: 0, expires_in_ms: 0, tag: call.body.token });
  const streams = await Promise.all(['ann', 'ben', 'cy', 'unlisted'].map((one) => post(t, requireToken(mesh), one)));
  await deliver({ tags: [], marks: [mark('ann')] });
  assert.deepEqual(await areOpen(...streams), [false, true, true, true]);
  await deliver({ tags: ['cy'] });
  assert.deepEqual(await areOpen(...streams), [false, false, true, true]);
});

it('survives a revocation by a new claim in the grace period only if it can check that claim', async (t) => {
  const { node, mesh, deliver } = await setUp(t);
  node.onCall = (call) => call.accept({ expires_in_ms: 0 });
  const [ann, ben] = [jwt('ann'), jwt('ben')];
  const streams = await Promise.all([ann.token, ben.token, 'opaque'].map((one) => post(t, requireToken(mesh), one)));
  await deliver({ claims: ['/org'], marks: [mark(ann.name)] });
  assert.deepEqual(await areOpen(...streams), [false, true, false]);
});

it("starts the grace period at a node's rejection only if the token has expired", async (t) => {
  const { clock, node, mesh } = await setUp(t);
  const guard = requireToken(mesh);
  const streams = [await post(t, guard, 'expired'), await open(t, guard, 'expired'), await post(t, guard, 'inactive')];
  node.onCall = (call) => call.reject(call.body.token);
  await clock.advance(MINUTE);
  await Promise.all([streams[1].ended, streams[2].ended]);
  await clock.advance(5 * MINUTE - 1);
  assert.deepEqual(await areOpen(streams[0]), [true]);
  await clock.advance(1);
  assert.equal(await streams[0].ended, 'aborted');
});

for (const when of ['before', 'after']) {
  it(`follows the revocations for an answer that begins ${when} close`, async (t) => {
    const { node, mesh, ask } = await setUp(t);
    const stream = await post(t, requireToken(mesh), 'ann', (response) => {
      if (when === 'after') mesh.close();
      return startEvents(response);
    });
    mesh.close();
    assert.deepEqual([await ask('ann'), await areOpen(stream)], ['closed', [true]]);
    node.publish({ marks: [mark('ann')] });
    await until(() => stream.sent.destroyed && node.streams.size === 0);
  });
}

it("adds the leeway to a token that only the service's function has verified", async (t) => {
  const { clock, node, mesh } = await setUp(t);
  node.onCall = unreachable;
  const { token, claims } = jwt('alice');
  const verify = () => claims;
  const guards = [
    requireToken(mesh, { verify }),
    requireToken(mesh, { fallback: verify }),
    requireToken(new FakeMesh(), { verify }),
  ];
  const streams = await Promise.all(guards.map((guard) => open(t, guard, token)));
  await clock.advance(HOUR + 29 * SECOND);
  assert.deepEqual(await areOpen(...streams), [true, true, true]);
  await clock.advance(SECOND);
  assert.deepEqual(await areOpen(...streams), [false, false, false]);
});

for (const version of ['1.0', '2']) {
  it(`shows a client of HTTP/${version} that the stream was cut`, async (t) => {
    const mesh = new FakeMesh();
    const authorization = `Bearer ${mesh.issue({ sub: 'ann' })}`;
    const handler = (request, response) =>
      requireToken(mesh)(request, response, () => startEvents(response).write('open'));
    const url = new URL(await listen(t, (version === '2' ? http2 : http).createServer(handler)));
    const client = version === '2' ? http2.connect(url) : net.connect(url.port, url.hostname);
    t.after(() => client.destroy());
    const received = version === '2' ? client.request({ authorization }) : client;
    if (version === '1.0') client.write(`GET / HTTP/1.0\r\nAuthorization: ${authorization}\r\n\r\n`);
    await once(received, 'data');
    mesh.revoke({ sub: 'ann' });
    await assert.rejects(once(received, 'end'), /ECONNRESET|INTERNAL_ERROR/);
  });
}

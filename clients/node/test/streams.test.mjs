// Tests watched tokens against a scripted node.

import assert from 'node:assert/strict';
import { getEventListeners } from 'node:events';
import { it } from 'node:test';

import { HOUR, jwt, MINUTE, mark, SECOND, setUp, unreachable, until } from './scripted.mjs';

async function endOf(signal) {
  await until(() => signal.aborted);
  return signal.reason.reason;
}

/** Waits until a watch has processed a response, and will next act after `delay`. */
function timerIn(clock, delay) {
  const isOfWatch = (timer) => String(timer.callback).includes('review');
  return until(() => [...clock.timers].some((timer) => isOfWatch(timer) && timer.delay === delay));
}

it('ends the streams of a token as soon as it is revoked or signed out', async (t) => {
  const { node, mesh, deliver, ask } = await setUp(t);
  for (const token of ['alice', 'bob']) await ask(token);
  const signals = ['alice', 'Bearer alice', 'bob'].map((token) => mesh.watch(token));
  const reasons = () => signals.map((signal) => signal.reason?.reason);
  await deliver({ marks: [mark('alice')] });
  assert.deepEqual([reasons(), node.calls.length], [['revoked', 'revoked', undefined], 2]);
  node.onCall = (call) => call.signOut([mark('bob')]);
  await mesh.signOut({ subject: 'bob' });
  assert.equal(reasons()[2], 'revoked');
  const late = mesh.watch('alice');
  assert.deepEqual([late.aborted, await endOf(late)], [false, 'revoked']);
});

it('ends a stream that is revoked by a new claim', async (t) => {
  const { mesh, deliver, ask } = await setUp(t);
  await ask('alice.acme');
  const signal = mesh.watch('alice.acme');
  await deliver({ marks: [mark('/org:acme')], claims: ['/org:'] });
  assert.equal(await endOf(signal), 'revoked');
});

it('verifies a watched token again at each deadline', async (t) => {
  const { clock, node, mesh } = await setUp(t);
  node.onCall = (call) => (node.calls.length < 3 ? call.accept({ ttl_ms: 7 * SECOND }) : call.reject('inactive'));
  const signals = [mesh.watch('alice'), mesh.watch('alice')];
  for (const calls of [1, 2]) {
    await timerIn(clock, 7 * SECOND);
    assert.deepEqual([node.calls.length, signals[0].aborted], [calls, false]);
    await clock.advance(7 * SECOND);
  }
  assert.deepEqual(await Promise.all(signals.map(endOf)), ['revoked', 'revoked']);
});

it('backs off while no result can be cached, and ends only after the leeway', async (t) => {
  const { clock, node, mesh } = await setUp(t);
  const expiry = 100 * SECOND;
  node.onCall = (call) =>
    node.calls.length > 1 ? unreachable(call) : call.accept({ ttl_ms: 0, expires_in_ms: 0, leeway_ms: expiry });
  const signal = mesh.watch('alice');
  for (const [index, seconds] of [1, 2, 4, 8, 16, 30, 30].entries()) {
    await node.call(index);
    await timerIn(clock, seconds * SECOND);
    assert.deepEqual([node.calls.length, signal.aborted], [index + 1, false]);
    if (index === 6) node.hold();
    await clock.advance(seconds * SECOND);
  }
  await node.call(7);
  await clock.advance(expiry - performance.now());
  assert.match(signal.reason.message, /it has expired/);
});

it('ends the stream of a JWT that no node has verified', async (t) => {
  const { clock, node, mesh, deliver } = await setUp(t);
  node.onCall = (call) => call.respond(404);
  const [alice, bob] = [jwt('alice'), jwt('bob')];
  const signals = [mesh.watch(alice.token), mesh.watch(bob.token)];
  await node.call(1);
  await deliver({ marks: [mark(alice.name)] });
  assert.deepEqual([await endOf(signals[0]), signals[1].aborted], ['revoked', false]);
  await clock.advance(HOUR + 30 * SECOND);
  assert.equal(await endOf(signals[1]), 'invalid');
});

it('leaves connections for requests when many streams are due', async (t) => {
  const { node, mesh, ask } = await setUp(t);
  node.onCall = (call) => call.body.token === 'alice' && call.accept();
  const signals = Array.from({ length: 30 }, (_, n) => mesh.watch(`user${n}`));
  await node.call(7);
  assert.deepEqual([await ask('alice'), node.calls.length], ['accepted', 9]);
  node.onCall = (call) => call.reject('expired');
  for (const call of node.calls.slice(0, 8)) call.reject('expired');
  for (const signal of signals) assert.equal(await endOf(signal), 'invalid');
});

it('leaves nothing behind when a watch is cancelled or the mesh is closed', async (t) => {
  const { clock, node, mesh, ask } = await setUp(t);
  node.onCall = (call) => call.accept({ ttl_ms: 7 * SECOND });
  for (const token of ['alice', 'bob']) await ask(token);
  const [first, second] = [new AbortController(), new AbortController()];
  const cancelled = [mesh.watch('alice', { signal: first.signal }), mesh.watch('bob', { signal: first.signal })];
  const kept = mesh.watch('bob', { signal: second.signal });
  await timerIn(clock, 7 * SECOND);
  const timers = clock.timers.size;
  first.abort('gone');
  cancelled.push(mesh.watch('alice', { signal: first.signal }));
  assert.deepEqual(
    [...cancelled, kept].map(({ reason }) => reason),
    ['gone', 'gone', 'gone', undefined],
  );
  assert.equal(clock.timers.size, timers - 1);

  mesh.close();
  assert.deepEqual([kept.reason.reason, getEventListeners(second.signal, 'abort')], ['closed', []]);
  assert.equal(await endOf(mesh.watch('bob')), 'closed');
  await clock.advance(MINUTE);
  await until(() => clock.timers.size === 0);
});

// Tests connections, timeouts, floods and sign-outs against scripted nodes.

import assert from 'node:assert/strict';
import { it } from 'node:test';

import { SignOutError } from 'authmesh';

import {
  deliverTo,
  HOUR,
  jwt,
  MINUTE,
  mark,
  SECOND,
  setUp,
  setUpPair,
  unreachable,
  until,
  verdict,
} from './scripted.mjs';
import { judge } from './support.mjs';

it('reuses a connection, and retries once if the node has closed it', async (t) => {
  const { node, ask } = await setUp(t);
  await Promise.all([ask('a'), ask('b')]);
  const old = node.calls.map(({ socket }) => socket);
  node.onCall = (call) => (old.includes(call.socket) ? call.socket.destroy() : call.accept());
  assert.deepEqual([await ask('c'), node.calls.length], ['accepted', 4]);
  node.onCall = (call) => call.socket.destroy();
  assert.deepEqual([await ask('d'), node.calls.length], ['unavailable', 6]);
});

it('tries the next node after 3 s, and returns after 5 s', async (t) => {
  const { clock, nodes, mesh } = await setUpPair(t);
  nodes[0].hold();
  const pending = mesh.verify('alice');
  await nodes[0].call(1);
  await clock.advance(3 * SECOND);
  await pending;
  await mesh.verify('bob');
  assert.deepEqual([nodes[0].calls.length, nodes[1].calls.length], [2, 2]);
  await clock.advance(5 * SECOND);
  await deliverTo(mesh, nodes[0], {});
  void verdict(mesh.verify('carol'));
  await nodes[0].call(2);
});

it('tries the next node unless the provider is unavailable', async (t) => {
  const { nodes, mesh } = await setUpPair(t);
  const fallback = () => assert.fail('a node has responded');
  nodes[0].onCall = (call) => call.respond(503, { reason: 'could_not_ask' });
  assert.deepEqual([await verdict(mesh.verify('alice')), nodes[1].calls.length], ['unavailable', 0]);
  nodes[0].onCall = (call) => call.respond(503, { reason: 'blind' });
  nodes[1].onCall = unreachable;
  assert.deepEqual([await verdict(mesh.verify('alice', { fallback })), nodes[1].calls.length], ['unavailable', 1]);
});

it('waits 3 s for the only node', async (t) => {
  const { clock, node, mesh, ask } = await setUp(t);
  node.hold();
  const slow = ask('slow');
  const hung = mesh.verify('hung').catch((error) => error);
  await node.call(1);
  await clock.advance(3 * SECOND - 1);
  node.calls.find(({ body }) => body.token === 'slow').accept();
  assert.equal(await slow, 'accepted');
  await clock.advance(1);
  assert.match((await hung).message, /no response within 3 s/);
});

it('lets one call per second probe during an outage', async (t) => {
  const { clock, node, ask } = await setUp(t, { hasStream: false });
  node.onCall = unreachable;
  for (const token of ['a', 'b', 'c']) assert.equal(await ask(token), 'unavailable');
  assert.equal(node.calls.length, 1);
  node.hold();
  await clock.advance(SECOND);
  const probe = ask('a');
  const call = await node.call(1);
  assert.deepEqual([await ask('a'), await ask('b')], ['unavailable', 'unavailable']);
  node.onCall = (next) => next.accept();
  call.accept();
  assert.deepEqual([await probe, await ask('b')], ['accepted', 'accepted']);
});

it('bounds the size of a response', async (t) => {
  const { node, mesh } = await setUp(t);
  node.onCall = (call) => call.accept({ padding: 'x'.repeat(4 << 20) });
  await assert.rejects(mesh.verify('alice'), { status: 503, message: /longer than 4 MiB/ });
  node.onCall = (call) => call.response.writeHead(200, { padding: 'x'.repeat(64 << 10) }).end();
  await assert.rejects(mesh.verify('alice'), { status: 503, message: /not HTTP/ });
});

it('gives up on a response that breaks off or stalls', async (t) => {
  const { clock, node, mesh } = await setUp(t);
  const head = 'HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\n{';
  await mesh.verify('first');
  node.onCall = (call) => call.socket.end(head);
  await assert.rejects(mesh.verify('alice'), { status: 503, message: /the connection broke/ });
  node.onCall = (call) => call.socket.write(head);
  const stalled = mesh.verify('bob').catch((error) => error);
  await node.call(2);
  await clock.advance(3 * SECOND);
  assert.match((await stalled).message, /no response within 3 s/);
});

it('bounds a flood, which blocks neither known tokens nor sign-outs', async (t) => {
  const { clock, node, mesh, ask } = await setUp(t);
  await ask('alice');
  await clock.advance(MINUTE);
  node.onCall = (call) => (call.body.subject ? call.signOut([]) : call.body.token === 'alice' && call.accept());
  const flood = Array.from({ length: 1016 }, (_, n) => ask(`forged${n}`));
  await assert.rejects(mesh.verify('more'), { status: 503, message: /too many calls/ });
  await node.call(16);
  await mesh.signOut({ subject: 'bob' });
  assert.equal(node.calls.length, 18);
  const known = ask('alice');
  node.calls[1].reject('malformed');
  assert.deepEqual([await known, node.calls[18].body.token], ['accepted', 'alice']);
  await node.call(19);
  await clock.advance(12 * SECOND);
  const verdicts = await Promise.all(flood);
  assert.deepEqual([verdicts.filter((one) => one === 'unavailable').length, node.calls.length], [1015, 20]);
});

it('serves an overdue entry if all connections hang', async (t) => {
  const { clock, node, ask } = await setUp(t, { lease: SECOND });
  await ask('alice');
  await clock.advance(MINUTE);
  node.hold();
  for (let n = 0; n < 16; n++) void ask(`hung${n}`);
  const overdue = ask('alice');
  await node.call(16);
  await clock.advance(3 * SECOND);
  assert.equal(await overdue, 'accepted');
});

it('ends running calls when it is closed', async (t) => {
  const { node, mesh, ask } = await setUp(t);
  await ask('alice');
  node.hold();
  const pending = ask('bob');
  const { socket } = await node.call(1);
  mesh.close();
  assert.deepEqual([await pending, await ask('carol'), node.calls.length], ['closed', 'closed', 2]);
  await until(() => socket.destroyed);
});

for (const hasStream of [true, false]) {
  it(`rejects at once after a sign-out, ${hasStream ? 'with' : 'without'} a table`, async (t) => {
    const { clock, node, mesh, ask } = await setUp(t, { hasStream, startBlind: true });
    await clock.advance(10 * SECOND);
    const { token, claims, name } = jwt('alice');
    assert.deepEqual([await ask('alice.1'), judge(mesh, token, claims)], ['accepted', 'accepted']);
    node.onCall = (call) => call.body.subject && call.signOut([mark('alice'), mark(name)]);
    const pending = ask('alice.2');
    const earlier = await node.call(1);
    await mesh.signOut({ subject: 'alice', exceptSession: 's', why: 'test' });
    assert.deepEqual(node.calls[2].body, { subject: 'alice', except_session: 's', why: 'test' });
    node.onCall = (call) => call.accept();
    earlier.accept();
    assert.deepEqual([await pending, await ask('alice.1'), judge(mesh, token, claims)], Array(3).fill('revoked'));
    node.hasStream = true;
    await until(() => mesh.coherent);
    assert.equal(await ask('alice.1'), 'revoked');
  });
}

it('bounds and expires the marks that wait for a table', async (t) => {
  const { clock, node, mesh, ask } = await setUp(t, { hasStream: false });
  const marks = (subject) => Array.from({ length: 501 }, (_, n) => mark(`${subject}${n}`));
  node.onCall = (call) => (call.body.subject ? call.signOut(marks(call.body.subject)) : call.accept());
  for (const subject of ['a', 'b']) await mesh.signOut({ subject });
  assert.deepEqual([await ask('a1'), await ask('a2'), await ask('b500')], ['accepted', 'revoked', 'revoked']);
  await clock.advance(24 * HOUR);
  assert.equal(await ask('b500'), 'accepted');
});

it('reports a sign-out that is incomplete, unconfirmed or refused', async (t) => {
  const { node, mesh, ask } = await setUp(t);
  await ask('alice');
  const signOut = () => mesh.signOut({ subject: 'alice' });
  for (const status of ['done', 'info', 'warning']) {
    node.onCall = (call) => call.signOut([], { effects: [{ name: 'provider', status, text: status }] });
    assert.equal((await signOut()).complete, ['done', 'info'].includes(status));
  }
  assert.deepEqual(mesh.lines, ['a sign-out is not complete: provider: warning']);
  node.onCall = (call) => call.respond(403, { error_description: 'not allowed' });
  await assert.rejects(signOut, { name: 'SignOutError', message: /not allowed/, receipt: undefined });
  node.onCall = (call) => call.respond(404);
  await assert.rejects(signOut, { name: 'SignOutError', message: /has no path/ });
  node.onCall = (call) => call.signOut([mark('alice')], { state: 'unconfirmed' });
  const unconfirmed = signOut();
  await assert.rejects(unconfirmed, SignOutError);
  assert.equal(await unconfirmed.catch((error) => error.receipt.state), 'unconfirmed');
  assert.equal(await ask('alice'), 'revoked');
});

it('signs out at the next node after 20 s', async (t) => {
  const { clock, nodes, mesh } = await setUpPair(t);
  nodes[0].hold();
  nodes[1].onCall = (call) => call.signOut([], { issuer: 'second' });
  const receipts = Promise.all(['slow', 'hung'].map((subject) => mesh.signOut({ subject })));
  await nodes[0].call(2);
  await clock.advance(20 * SECOND - 1);
  nodes[0].calls.find(({ body }) => body.subject === 'slow').signOut([mark('slow')], { issuer: 'first' });
  await until(() => mesh.status().revocations === 1);
  await clock.advance(1);
  assert.deepEqual(
    (await receipts).map(({ issuer }) => issuer),
    ['first', 'second'],
  );
});

it('attempts a sign-out although the last call reached no node', async (t) => {
  const { node, mesh, ask } = await setUp(t, { hasStream: false });
  node.onCall = (call) => (call.body.session ? call.signOut([]) : unreachable(call));
  await ask('alice');
  assert.equal((await mesh.signOut({ session: 's' })).state, 'committed');
});

// Tests the choice of a node, slow calls, and what proxies send.

import assert from 'node:assert/strict';
import dns from 'node:dns';
import { readFileSync } from 'node:fs';
import { it } from 'node:test';

import { deliverTo, MINUTE, mark, move, SECOND, setUp, setUpPair, unreachable, until, verdict } from './scripted.mjs';
import { serve, start } from './support.mjs';

const importInternal = (path) => import(new URL(path, import.meta.resolve('authmesh')));
const acceptBlind = (call) => call.accept({ blind: true, stale: true, ttl_ms: 0 });
const pending = (call, issuer = 'a') => call.respond(202, { pending: true, waits_for: issuer });
const isSlow = (call) => call.path === '/follow/verify/slow';

it('decides as the vectors say', async () => {
  const { decide } = await importInternal('calls/decide.js');
  for (const { outcome, action, ...input } of JSON.parse(readFileSync('vectors.json')).decisions) {
    const decision = decide({ ...input, hasNext: input.has_next, expectsCoherent: input.expects_coherent });
    assert.deepEqual(decision, { outcome, action }, JSON.stringify(input));
  }
});

it('calls the node of the stream', async (t) => {
  const { nodes, mesh } = await setUpPair(t);
  await move(mesh, ...nodes);
  await mesh.verify('alice');
  assert.deepEqual([nodes[0].calls.length, nodes[1].calls.length], [1, 1]);
});

it("prefers a coherent node's verdict, and a blind node's to none", async (t) => {
  const { nodes, mesh } = await setUpPair(t);
  nodes[0].onCall = acceptBlind;
  nodes[1].onCall = (call) => call.reject('revoked');
  assert.equal(await verdict(mesh.verify('alice')), 'revoked');
  nodes[1].onCall = unreachable;
  assert.deepEqual([await verdict(mesh.verify('alice')), mesh.status().stale], ['accepted', 1]);
});

it('repeats an unconfirmed sign-out at the next node, and applies the marks of both', async (t) => {
  const { nodes, mesh } = await setUpPair(t);
  nodes[0].onCall = (call) => call.signOut([mark('a')], { state: 'unconfirmed' });
  nodes[1].onCall = (call) => call.signOut([mark('b')]);
  assert.deepEqual([(await mesh.signOut({ subject: 'a' })).state, mesh.status().revocations], ['committed', 2]);
});

it('waits for a sign-out only until the stream has left its node', async (t) => {
  const { clock, nodes, mesh } = await setUpPair(t);
  nodes[0].hold();
  nodes[1].onCall = (call) => call.signOut([]);
  const receipt = mesh.signOut({ subject: 'a' });
  await nodes[0].call(1);
  await clock.advance(3 * SECOND);
  await move(mesh, ...nodes);
  assert.equal(nodes[1].calls.length, 0);
  await clock.advance(SECOND);
  await nodes[1].call(0);
  assert.equal((await receipt).state, 'committed');
});

it('keeps a slow sign-out away from a node that has the stream but fails calls', async (t) => {
  const { clock, nodes, mesh } = await setUpPair(t);
  nodes[0].onCall = unreachable;
  await mesh.verify('alice');
  nodes[1].hold();
  const receipt = mesh.signOut({ subject: 'a' });
  const call = await nodes[1].call(1);
  for (let seconds = 0; seconds < 7; seconds++) {
    await deliverTo(mesh, nodes[0], {});
    await clock.advance(SECOND);
  }
  call.signOut([]);
  assert.equal((await receipt).state, 'committed');
});

it('reconnects after an unconfirmed sign-out, even if all nodes are probably blind', async (t) => {
  const { clock, node, mesh } = await setUp(t, { lease: SECOND });
  clock.jumpWall(4 * SECOND);
  node.onCall = (call) => call.signOut([], call.socket === node.calls[0].socket ? { state: 'unconfirmed' } : {});
  await assert.rejects(mesh.signOut({ subject: 'a' }));
  assert.equal((await mesh.signOut({ subject: 'a' })).state, 'committed');
});

it('does not stay connected to a failed node behind a load balancer', async (t) => {
  const { node, ask } = await setUp(t);
  node.onCall = (call) => (call.socket === node.calls[0].socket ? call.respond(503, {}) : call.accept());
  assert.deepEqual([await ask('alice'), await ask('alice')], ['unavailable', 'accepted']);
});

it('tries three connections to a load balancer, unless all nodes are probably blind', async (t) => {
  const { clock, node, ask } = await setUp(t, { lease: SECOND });
  const connections = () => new Set(node.calls.splice(0).map(({ socket }) => socket)).size;
  for (const onCall of [(call) => call.respond(401), (call) => call.respond(503, { reason: 'blind' }), acceptBlind]) {
    node.onCall = onCall;
    await ask('alice');
    assert.equal(connections(), 3);
  }
  clock.jumpWall(4 * SECOND);
  assert.deepEqual([await ask('a'), await ask('b'), node.calls.length, connections()], ['accepted', 'accepted', 2, 1]);
});

it('passes on why a node cannot decide', async (t) => {
  const { node, mesh } = await setUp(t);
  node.onCall = (call) => call.respond(503, { reason: 'blind' });
  await assert.rejects(mesh.verify('alice'), { reason: 'unavailable', reasonCode: 'blind' });
});

it('lets a slow issuer delay neither quick tokens nor another issuer', async (t) => {
  const { node, ask } = await setUp(t);
  node.onCall = (call) => {
    if (call.body.token !== 'jwt' && !isSlow(call)) pending(call, call.body.token[0]);
    else if (call.body.token[0] !== 'a') call.accept();
  };
  const waiting = Array.from({ length: 48 }, (_, n) => ask(`a${n}`));
  await node.call(48 + 31);
  const held = node.calls.filter(isSlow);
  assert.deepEqual([await ask('jwt'), await ask('b'), node.calls.length], ['accepted', 'accepted', 48 + 32 + 3]);
  assert.deepEqual([node.calls[0].body.timeout_ms, held[0].body.timeout_ms], [50, 10_000]);
  node.onCall = (call) => call.accept();
  for (const call of held) call.accept();
  assert.deepEqual(new Set(await Promise.all(waiting)), new Set(['accepted']));
});

it('bounds the number of pools for slow issuers, and frees idle ones', async (t) => {
  const { node, ask } = await setUp(t);
  for (const round of ['a', 'b']) {
    node.calls.length = 0;
    node.onCall = (call) =>
      call.body.token === round ? call.accept() : isSlow(call) || pending(call, call.body.token);
    const waiting = Array.from({ length: 60 }, (_, n) => ask(`${round}${n}`));
    await node.call(60 + 16 + 31);
    await ask(round);
    assert.equal(node.calls.filter(isSlow).length, 16 + 32);
    node.onCall = (call) => call.accept();
    for (const call of node.calls.filter(isSlow)) call.accept();
    await Promise.all(waiting);
  }
});

it('does not take a node that waits for its provider for an outage', async (t) => {
  const { clock, node, ask } = await setUp(t);
  await ask('alice');
  clock.jumpWall(MINUTE);
  node.onCall = (call) => isSlow(call) || pending(call);
  const overdue = ask('alice');
  const call = await node.call(2);
  await clock.advance(10 * SECOND);
  call.respond(503, { reason: 'could_not_ask' });
  assert.equal(await overdue, 'unavailable');
});

it('serves the cache at once in an outage, while one probe runs', async (t) => {
  const { clock, node, mesh, ask } = await setUp(t, { lease: SECOND });
  for (const token of 'ab') await ask(token);
  await clock.advance(MINUTE);
  node.onCall = unreachable;
  await ask('a');
  node.hold();
  for (const token of 'abab') {
    // The probe is due after 1 s, and must not time out.
    await clock.advance(token === 'a' ? SECOND : 0);
    assert.equal(await ask(token), 'accepted');
    await node.call(3);
  }
  assert.deepEqual([await ask('c'), node.calls.length], ['unavailable', 4]);
  node.calls[3].reject('revoked');
  await until(() => mesh.status().cached === 1);
});

it('waits for a slow name lookup, but not forever', async (t) => {
  const { clock, node } = await setUp(t);
  const { lookup } = dns;
  const lookups = [];
  t.mock.method(dns, 'lookup', (_, ...rest) => lookups.push(() => lookup('127.0.0.1', ...rest)));
  const mesh = start(t, node.url.replace('127.0.0.1', 'localhost'));
  const hung = mesh.verify('hung').catch((error) => error);
  await until(() => lookups.length === 2);
  const slow = mesh.verify('slow');
  await until(() => lookups.length === 3);
  await clock.advance(2 * SECOND);
  lookups[2]();
  await slow;
  await clock.advance(8 * SECOND);
  assert.match((await hung).message, /name lookup within 10 s/);
});

it("passes on a node's own explanation, but no error page", async (t) => {
  for (const [body, message] of [
    ['this port needs https\n', /status 400 \(this port needs https\)$/],
    ['{"detail":"use https"}', /status 400 \(use https\)$/],
    ['<html>', /status 400$/],
  ]) {
    const mesh = start(t, await serve(t, (_, response) => response.writeHead(400).end(body)));
    await assert.rejects(mesh.verify('alice'), { message });
    await until(() => mesh.status().cause.includes('400'));
    assert.match(mesh.status().cause, message);
  }
});

it('reads a body up to the end of the connection, and uses no truncated or surplus response', async (t) => {
  const { node, mesh, ask } = await setUp(t);
  const body = '{"active":false,"reason":"revoked"}';
  const withLength = (length) => `HTTP/1.1 200 OK\r\nContent-Length: ${length}\r\n\r\n${body}`;
  node.onCall = (call) => call.socket.end(`HTTP/1.1 200 OK\r\n\r\n${body}`);
  assert.equal(await ask('a'), 'revoked');
  node.onCall = (call) => call.socket.end(withLength(body.length + 1));
  assert.equal(await ask('a'), 'unavailable');
  node.onCall = (call) => call.socket.write(withLength(body.length).repeat(2));
  assert.equal(await ask('a'), 'revoked');
  node.onCall = (call) => call.accept();
  for (const token of ['a"', 'a\\']) assert.equal((await mesh.verify(token)).sub, token);
});

it('does not reuse a connection that has been idle for 30 s', async (t) => {
  const { clock, node, ask } = await setUp(t, { hasStream: false });
  await ask('a');
  await clock.advance(30 * SECOND);
  await ask('b');
  assert.notEqual(node.calls[0].socket, node.calls[1].socket);
});

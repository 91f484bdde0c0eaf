// Tests the status, the reports to the node, and the debug log.

import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { createRequire } from 'node:module';
import { it } from 'node:test';
import { promisify } from 'node:util';

import { requireToken } from 'authmesh/express';

import { HOUR, jwt, mark, move, SECOND, send, setUp, setUpPair, startNode, unreachable, until } from './scripted.mjs';
import { judge } from './support.mjs';

const refuse = (call) => call.respond(403, { error_description: 'no issuer accepts the audience' });
const complain = (call) => call.respond(200, { problem: 'no issuer accepts the audience' });
const acknowledge = (call) => call.respond(200, {});

/** Fires the timer of the reports until the condition holds. The clock stands still, so no request times out. */
function reportUntil(clock, condition) {
  return until(() => {
    if (condition()) return true;
    void [...clock.timers].find(({ callback }) => String(callback).includes('onDue')).callback();
    return false;
  });
}

it('reports cumulative counts, and which of them a node has acknowledged', async (t) => {
  const { clock, node, mesh, ask } = await setUp(t, { lease: 900 });
  node.onCall = (call) => clock.advance(7).then(call.accept);
  for (const scopes of [[], [], ['admin']]) await ask('alice', { scopes });
  node.onReport = (call) => (node.reports.length === 1 ? unreachable(call) : acknowledge(call));
  await clock.advance(SECOND - 7);
  await until(() => node.reports.length === 1);
  await reportUntil(clock, () => node.reports.length === 3);
  mesh.close();
  await until(() => node.reports.at(-1).closing);

  const [first, second, third] = node.reports;
  const counts = { hits: 2, misses: 1, stale: 0, miss_ms: 7, blind_ms: 100, rejections: { insufficient_scope: 1 } };
  const { version } = createRequire(import.meta.url)('authmesh/package.json');
  const sender = { process: first.process, sequence: 3, package: 'node', version };
  const health = { cached: 1, coherent: false, ready: true, closing: false };
  const memory = { cache_bytes: mesh.status().cacheBytes, revocation_bytes: 0 };
  assert.deepEqual(third, { ...sender, ...health, ...memory, counts, acknowledged: counts });
  assert.deepEqual([second.acknowledged.hits, mesh.status().ready], [0, false]);
});

it('reports again within 11 s', async (t) => {
  const { clock, node, deliver } = await setUp(t);
  await clock.advance(SECOND);
  await until(() => node.reports.length === 1);
  await deliver({});
  await clock.advance(11 * SECOND);
  await until(() => node.reports.length === 2);
});

it('sums the gaps between leases, from the first lease on', async (t) => {
  const { clock, node, mesh } = await setUp(t, { lease: 0 });
  for (const leaseEnd of [1500, HOUR]) {
    await clock.advance(SECOND);
    await move(mesh, node, Object.assign(node, { leaseEnd }));
  }
  assert.equal(mesh.status().blindTime, 500);
});

it('counts each rejection once, under a bounded number of codes', async (t) => {
  const { node, mesh, deliver, ask } = await setUp(t);
  const { token, claims, name } = jwt('alice');
  await deliver({ marks: [mark(name)] });
  node.onCall = (call) => (call.body.token === token ? unreachable(call) : call.reject(call.body.token));
  judge(mesh, token, claims);
  await ask(token, { fallback: () => claims });
  for (const option of ['verify', 'fallback']) await send(requireToken(mesh, { [option]: () => claims }), token);
  for (const bad of ['', 'expired']) await send(requireToken(mesh), bad);
  const expected = { reason: 'invalid', reasonCode: 'expired', code: 'ERR_AUTHMESH_INVALID' };
  await assert.rejects(mesh.verify('expired'), expected);
  assert.deepEqual(mesh.status().rejections, { revoked: 4, expired: 2 });
  for (let n = 0; n < 40; n++) await ask(`code${n}`);
  assert.deepEqual([Object.keys(mesh.status().rejections).length, mesh.status().rejections.other], [32, 11]);
});

it('is not ready while the nodes refuse it, and recovers without traffic', async (t) => {
  const { clock, node, mesh, ask } = await setUp(t);
  node.onCall = unreachable;
  assert.deepEqual([await ask('alice'), mesh.status().ready], ['unavailable', true]);
  node.onCall = refuse;
  assert.deepEqual([await ask('alice'), mesh.status().ready], ['unavailable', false]);
  assert.match(mesh.status().setupError, /audience/);
  await reportUntil(clock, () => mesh.status().ready);
});

it('takes a problem for a set-up error only if it needs an audience, and all nodes agree', async (t) => {
  const { clock, nodes, mesh } = await setUpPair(t);
  nodes[0].onReport = complain;
  requireToken(mesh, { verify() {} });
  await reportUntil(clock, () => nodes[0].reports.length >= 2);
  assert.deepEqual([mesh.status().ready, nodes[1].reports], [true, []]);
  requireToken(mesh);
  for (const onReport of [acknowledge, unreachable]) {
    Object.assign(nodes[1], { onReport, reports: [] });
    await reportUntil(clock, () => nodes[1].reports.length >= 2);
    assert.ok(mesh.status().ready);
  }
  nodes[1].onReport = complain;
  await reportUntil(clock, () => !mesh.status().ready);
  nodes[1].onReport = acknowledge;
  await reportUntil(clock, () => mesh.status().ready);
});

it('logs hits and misses while the logger is at debug level', async (t) => {
  const lines = [];
  const logger = { info() {}, warn() {}, debug: (line) => lines.push(line) };
  const { clock, ask } = await setUp(t, { logger });
  await ask('alice');
  logger.isLevelEnabled = () => true;
  await clock.advance(250);
  for (const token of ['alice', 'bob']) await ask(token);
  assert.deepEqual(lines, ['cache hit', 'cache miss, 0.0 ms']);
});

it('obeys NODE_DEBUG, and sends a last report when the process exits', async (t) => {
  const node = await startNode(t);
  const script = `
    const mesh = require('authmesh').follow(process.argv[1], { client: 'dev', secret: 's' });
    mesh.ready({ timeout: 60_000 }).then(() => mesh.verify('alice')).then(() => process.exit());`;
  const args = ['--input-type=commonjs', '-e', script, node.url];
  const { stderr } = await promisify(execFile)(process.execPath, args, { env: { NODE_DEBUG: 'authmesh' } });
  assert.match(stderr, /AUTHMESH \d+: cache miss/);
  await until(() => node.reports.some(({ closing }) => closing));
});

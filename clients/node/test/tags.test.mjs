// Tests how long tagged results last, and the hit rate and memory of a fleet of workers.

import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { it } from 'node:test';

import { createRandom, HOUR, MINUTE, move, SECOND, setUp, unreachable, until } from './scripted.mjs';
import { start } from './support.mjs';

const { Table } = await import(new URL('stream/table.js', import.meta.resolve('authmesh')));

/** A token's tag is its first letter. */
const acceptTagged = (call) => call.accept({ tag: call.body.token[0], tag_ttl_ms: HOUR });

async function setUpTags(t, options) {
  const world = await setUp(t, { tags: ['a', 'b'], ...options });
  world.node.onCall = acceptTagged;
  /** Verifies each letter as a token, and returns those that needed a call. */
  const missed = async (letters, settings) => {
    await world.clock.advance(1);
    const before = world.node.calls.length;
    for (const token of letters) await world.mesh.verify(token, settings);
    return world.node.calls.slice(before).reduce((all, { body }) => all + body.token, '');
  };
  return { ...world, missed };
}

it('keeps a result until the token expires if its tag is listed, also across streams', async (t) => {
  const { clock, node, mesh, missed } = await setUpTags(t);
  assert.deepEqual([await missed('axax'), await missed('aa', { maxAge: MINUTE })], ['ax', 'a']);
  clock.jumpWall(59 * MINUTE);
  await move(mesh, node, node);
  assert.deepEqual([await missed('ax'), await missed('a', { maxAge: MINUTE })], ['x', 'a']);
  clock.jumpWall(MINUTE);
  assert.equal(await missed('a'), 'a');
});

it('withdraws the results of a removed tag, and distrusts unlisted tags for 3 s', async (t) => {
  const { clock, deliver, missed } = await setUpTags(t);
  await missed('abx');
  await deliver({ tags: ['a', 'b', 'c'] });
  assert.equal(await missed('abx'), '');
  await deliver({ tags: ['b', 'd'] });
  assert.equal(await missed('aabddxx'), 'aadxx');
  await clock.advance(3 * SECOND);
  assert.equal(await missed('xx'), 'x');
});

it('serves no withdrawn result, in an outage or when its tag returns', async (t) => {
  const { node, deliver, ask, missed } = await setUpTags(t);
  await missed('a');
  node.onCall = unreachable;
  for (const tags of [['b'], ['a', 'b']]) {
    await deliver({ tags });
    assert.equal(await ask('a'), 'unavailable');
  }
});

it('neither stores nor shares a result that is withdrawn during its call', async (t) => {
  const { node, mesh, deliver, ask } = await setUpTags(t);
  node.hold();
  const first = ask('a');
  const call = await node.call(0);
  await deliver({ tags: ['b'] });
  node.onCall = (next) => next.reject('unknown_key');
  const second = ask('a');
  acceptTagged(call);
  assert.deepEqual([await first, await second, mesh.status().cached], ['accepted', 'invalid', 0]);
});

it('caches nothing while the list is empty', async (t) => {
  const { clock, deliver, missed } = await setUpTags(t);
  await missed('ab');
  await deliver({ tags: [] });
  await clock.advance(4 * SECOND);
  assert.equal(await missed('aaxx'), 'aaxx');
  await deliver({ tags: ['a', 'b'] });
  assert.equal(await missed('aabb'), 'ab');
});

it('trusts the list for 30 s after the last lease that came with it', async (t) => {
  const { clock, node, mesh, ask, missed } = await setUpTags(t, { lease: 10 * MINUTE });
  await missed('ab');
  node.table.tags = undefined;
  node.leaseEnd = HOUR;
  await move(mesh, node, node);
  clock.jumpWall(10 * MINUTE + 29 * SECOND);
  assert.equal(await missed('a'), '');
  clock.jumpWall(SECOND);
  assert.equal(await missed('a'), 'a');
  node.onCall = unreachable;
  clock.jumpWall(5 * MINUTE - SECOND);
  assert.equal(await ask('b'), 'accepted');
  clock.jumpWall(SECOND);
  assert.equal(await ask('b'), 'unavailable');
});

it('verifies a watched token again when its result is withdrawn', async (t) => {
  const { clock, node, mesh, deliver, missed } = await setUpTags(t);
  await missed('ab');
  const signals = [mesh.watch('a'), mesh.watch('b')];
  // The node of the first call still has the key.
  node.onCall = (call) => (node.calls.length === 3 ? acceptTagged(call) : call.reject('unknown_key'));
  await deliver({ tags: ['b'] });
  await mesh.verify('a');
  await clock.advance(SECOND);
  await until(() => signals[0].aborted);
  assert.deepEqual([signals[0].reason.reasonCode, signals[1].aborted], ['unknown_key', false]);
});

it('sweeps withdrawn and expired results in slices, without traffic', async (t) => {
  const { clock, mesh, deliver } = await setUpTags(t);
  for (let n = 0; n < 2100; n++) await mesh.verify(`a${n}`);
  await mesh.verify('b');
  await deliver({ tags: ['b'] });
  await clock.advance(10 * SECOND);
  assert.equal(mesh.status().cached, 2000);
  await clock.advance(1);
  assert.equal(mesh.status().cached, 1);
  await clock.advance(HOUR);
  assert.equal(mesh.status().cached, 0);
});

const random = createRandom(1);
const uniform = () => (random(2 ** 32) + 1) / 2 ** 32;
const exponential = (mean) => -mean * Math.log(uniform());

/** The times of a Poisson process. */
function* arrivals(from, to, meanGap) {
  for (let time = from; time < to; time += exponential(meanGap)) yield time;
}

/** Each yields `[time, user]`. The first is the traffic of tests/benches/workload.rs. */
const TRAFFIC = {
  *'pages of five calls'() {
    for (const begin of arrivals(0, HOUR, 2 * SECOND)) {
      // This approximates Zipf's law.
      const user = Math.floor(20_000 ** uniform());
      const end = Math.min(begin + exponential(10 * MINUTE), HOUR);
      for (const time of arrivals(begin, end, 20 * SECOND)) yield* Array(5).fill([time, user]);
    }
  },
  *'100 requests an hour for each user'() {
    for (let user = 0; user < 50; user++) {
      for (const time of arrivals(0, 3 * 59 * MINUTE, HOUR / 100)) yield [time, user];
    }
  },
};

for (const [name, traffic] of Object.entries(TRAFFIC)) {
  it(`has 90 % hits with 8 workers: ${name}`, async (t) => {
    const { clock, node, mesh } = await setUpTags(t);
    const workers = [mesh, ...Array.from({ length: 7 }, () => start(t, node.url))];
    await until(() => workers.every(({ coherent }) => coherent));
    const begin = Date.now();
    const expiries = new Map();
    node.onCall = (call) => {
      const left = call.body.token.split('@')[1] - Date.now();
      node.calls.pop().accept({ tag: 'a', tag_ttl_ms: left, expires_in_ms: left });
    };
    const requests = [...traffic()].sort(([a], [b]) => a - b);
    for (const [time, user] of requests) {
      clock.jumpWall(begin + Math.floor(time) - Date.now());
      // Clients renew their token a minute before it expires.
      if ((expiries.get(user) ?? 0) < Date.now() + MINUTE) expiries.set(user, Date.now() + HOUR);
      await workers[random(8)].verify(`${user}@${expiries.get(user)}`);
    }
    const rate = workers.reduce((hits, worker) => hits + worker.status().hits, 0) / requests.length;
    t.diagnostic(`${(100 * rate).toFixed(1)} % of ${requests.length} requests are hits`);
    assert.ok(rate >= 0.9, `${rate}`);
  });
}

it('keeps the times of revocations while the table grows and shrinks', () => {
  const table = new Table('AAAA');
  const expected = new Map();
  for (let past = 1; past < 40; past++) {
    const marks = Array.from({ length: past < 20 ? 100 : 1 }, () => {
      const n = random(1000);
      return [`${n}`, random(10) ? random(100) : null, past + 1 + random(10), n % 3 ? undefined : '-exempt'];
    });
    table.apply({ past, marks });
    for (const [name, { expires }] of expected) if (expires <= past) expected.delete(name);
    for (const [name, notBefore, expires] of marks) {
      const old = expected.get(name) ?? { last: 0, expires };
      expected.set(name, { last: Math.max(old.last, notBefore ?? Infinity), expires: Math.max(old.expires, expires) });
    }
    assert.equal(table.size, expected.size);
    for (const [name, { last }] of expected) {
      assert.deepEqual([table.isRevoked([name], last), table.isRevoked([name], last + 1)], [true, last === Infinity]);
      assert.equal(table.isRevoked([name, 'exempt'], 0), name % 3 > 0);
    }
  }
});

it('needs at most 120 bytes for a revocation', (t) => {
  // At 66,000 revocations, the hash table has just doubled.
  const script = `
    const { Table } = require(require.resolve('authmesh').replace('index.js', 'stream/table.js'));
    const used = () => (gc(), gc(), process.memoryUsage().heapUsed + process.memoryUsage().arrayBuffers);
    const table = new Table('AAAA');
    const before = used();
    while (table.size < 66_000) {
      const marks = Array.from({ length: 500 }, (_, n) => [String(table.size + n).padStart(22, 'x'), n || null, 3e9]);
      table.apply(JSON.parse(JSON.stringify({ marks })));
    }
    console.log('%d', (used() - before) / table.size);`;
  const bytes = Number(execFileSync(process.execPath, ['--expose-gc', '--input-type=commonjs', '-e', script]));
  t.diagnostic(`${Math.round(bytes)} bytes`);
  assert.ok(bytes <= 120, `${bytes}`);
});

// Tests the rules of the token cache against a scripted node.

import assert from 'node:assert/strict';
import { it } from 'node:test';

import { HOUR, jwt, MINUTE, mark, SECOND, setUp, unreachable, until } from './scripted.mjs';

const counters = (mesh) => ['hits', 'misses', 'stale', 'cached'].map((name) => mesh.status()[name]);

it('serves frozen claims from the cache, and counts', async (t) => {
  const { node, mesh } = await setUp(t);
  await mesh.verify('alice');
  const claims = await mesh.verify('Bearer alice');
  assert.throws(() => claims.org.roles.push('admin'), TypeError);
  assert.throws(() => Object.assign(claims, { sub: 'root' }), TypeError);
  assert.deepEqual([claims.sub, node.calls.length, counters(mesh)], ['alice', 1, [1, 1, 0, 1]]);
  assert.equal({ ...mesh.status() }.hits, 1);
});

it('counts the lifetime of an entry from the request, on both clocks', async (t) => {
  const { clock, node, mesh } = await setUp(t);
  node.hold();
  const first = mesh.verify('alice');
  const call = await node.call(0);
  await clock.advance(2 * SECOND);
  node.onCall = (next) => next.accept();
  call.accept();
  await first;
  for (const [step, calls] of [
    [() => clock.advance(58 * SECOND - 1), 1],
    [() => clock.advance(1), 2],
    [() => clock.jumpWall(MINUTE), 3],
    [() => Promise.all([clock.jumpWall(-HOUR), clock.advance(MINUTE)]), 4],
  ]) {
    await step();
    await mesh.verify('alice');
    assert.equal(node.calls.length, calls);
  }
});

it('caches neither rejections nor results without a lifetime', async (t) => {
  const { node, mesh, ask } = await setUp(t, { cacheSize: 1 });
  await ask('alice');
  node.onCall = (call) => (call.body.token === 'stale' ? call.accept({ ttl_ms: 0, stale: true }) : call.reject('bad'));
  for (const _ of [1, 2]) assert.deepEqual([await ask('stale'), await ask('forged')], ['accepted', 'invalid']);
  assert.deepEqual([await ask('alice'), counters(mesh)], ['accepted', [1, 5, 2, 1]]);
});

it('rejects what cannot be a token without a call', async (t) => {
  const { node, ask } = await setUp(t);
  for (const token of ['', 'a b', 'ä', 'a\n', 'a'.repeat(256 * 1024 + 1)]) assert.equal(await ask(token), 'invalid');
  assert.deepEqual([await ask(undefined), node.calls.length], ['missing', 0]);
  assert.equal(await ask('a'.repeat(256 * 1024)), 'accepted');
});

it('maps the reasons of a node, and logs set-up mistakes once a minute', async (t) => {
  const { clock, node, mesh, ask } = await setUp(t);
  node.onCall = (call) => call.reject(call.body.token);
  const reasons = { revoked: 'revoked', inactive: 'revoked', wrong_issuer: 'issuer', lifetime_too_long: 'lifetime' };
  for (const code of [...Object.keys(reasons), 'expired', 'wrong_audience', 'bound', 'bound']) {
    const error = await mesh.verify(code).catch((refused) => refused);
    assert.deepEqual([error.reason, error.status], [reasons[code] ?? 'invalid', 401]);
    assert.match(error.message, /because of/);
    assert.doesNotMatch(error.headers['WWW-Authenticate'], /because of/);
  }
  await clock.advance(MINUTE);
  await ask('bound');
  const logged = mesh.lines.map((line) => /because of (.*)/.exec(line)[1]);
  assert.deepEqual(logged, ['wrong_issuer', 'wrong_audience', 'bound', 'bound']);
});

it('checks a hit against the revocations, with the time of issue from the node', async (t) => {
  const { node, deliver, ask } = await setUp(t);
  for (const token of ['alice', 'bob', 'carol']) await ask(token);
  await deliver({
    marks: [
      ['alice', 1000, 2e9],
      ['bob', 999, 2e9],
    ],
    withdrawn: ['carol'],
  });
  assert.deepEqual([await ask('alice'), await ask('bob'), await ask('carol')], ['revoked', 'accepted', 'revoked']);
  assert.equal(node.calls.length, 3);
});

it('applies a revocation or a claim pointer that arrives during a miss', async (t) => {
  const { node, mesh, deliver, ask } = await setUp(t);
  node.hold();
  const verdicts = Promise.all([ask('alice'), ask('bob.acme')]);
  await node.call(1);
  await deliver({ marks: [mark('alice'), mark('/org:acme')], claims: ['/org:'] });
  node.onCall = (call) => call.accept();
  for (const call of node.calls) call.accept();
  assert.deepEqual(await verdicts, ['revoked', 'revoked']);
  assert.deepEqual([node.calls.length, node.calls[2].body.claim_pointers, mesh.status().cached], [3, ['/org:'], 0]);
});

it('gives up if every call meets a new claim pointer', async (t) => {
  const { node, deliver, ask } = await setUp(t);
  node.onCall = (call) => deliver({ claims: [`/${node.calls.length}`] }).then(call.accept);
  assert.deepEqual([await ask('alice'), node.calls.length], ['unavailable', 4]);
});

it('verifies again after a new claim pointer or key', async (t) => {
  const { node, mesh, deliver, ask } = await setUp(t);
  await ask('alice');
  for (const _ of [1, 2]) {
    await deliver({ claims: ['/org'] });
    assert.deepEqual([await ask('alice'), node.calls.length], ['accepted', 2]);
  }
  // The node of another cluster answers calls before the stream has moved to it.
  Object.assign(node, { key: 'BBBB', table: { marks: [], claims: [] } });
  assert.deepEqual([await ask('bob'), mesh.status().cached], ['accepted', 1]);
  node.endStreams();
  await until(() => mesh.status().revocations === 0);
  assert.deepEqual([await ask('alice'), await ask('alice'), node.calls.length], ['accepted', 'accepted', 4]);
});

it('verifies before the revocations have loaded, without caching', async (t) => {
  const { node, mesh, ask } = await setUp(t, { hasStream: false, whenBlind: 'deny' });
  assert.deepEqual([await ask('alice'), node.calls[0].body.max_blind_ms, mesh.status().cached], ['accepted', 0, 0]);
});

it('shares a call only between misses with the same limits', async (t) => {
  const { node, ask } = await setUp(t);
  const options = [{}, { maxAge: 5000 }, { maxAge: 0 }, { whenBlind: 'deny' }, { whenBlind: 'serve 2s' }];
  await Promise.all([...options, ...options].map((one) => ask('alice', one)));
  const limits = node.calls.map(({ body }) => `${body.max_age_ms ?? '-'} ${body.max_blind_ms ?? '-'}`);
  assert.deepEqual(limits.sort(), ['- -', '- 0', '- 2000', '0 -', '0 -', '5000 -']);
});

it('keeps a bounded number of entries for maximum ages, and deletes all on a rejection', async (t) => {
  const { clock, node, mesh, ask } = await setUp(t);
  for (const maxAge of [1, 2, 3, 4, 5, 6, 7, 8, 9, 2, 9]) await ask('alice', { maxAge });
  assert.equal(node.calls.length, 9);
  await ask('alice', { maxAge: 1 });
  await clock.advance(9);
  for (const options of [{ maxAge: 9 }, {}]) await ask('alice', options);
  assert.equal(node.calls.length, 12);
  node.onCall = (call) => call.reject('inactive');
  assert.deepEqual([await ask('alice', { maxAge: 0 }), mesh.status().cached], ['revoked', 0]);
});

it('keeps busy tokens when the cache overflows, and deletes dead ones', async (t) => {
  const { clock, node, mesh, ask } = await setUp(t, { cacheSize: 3 });
  for (let n = 0; n < 10; n++) for (const token of ['busy', `once${n}`]) await ask(token);
  assert.deepEqual([node.calls.length, mesh.status().cached], [11, 3]);
  await clock.advance(5 * MINUTE);
  assert.equal(mesh.status().cached, 3);
  await clock.advance(MINUTE);
  assert.equal(mesh.status().cached, 0);
});

it('applies whenBlind to hits', async (t) => {
  const { clock, node, mesh, ask } = await setUp(t, { lease: 3 * SECOND, whenBlind: 'serve 5s' });
  await ask('alice');
  await clock.advance(7 * SECOND);
  assert.deepEqual([await ask('alice'), counters(mesh)], ['accepted', [1, 1, 1, 1]]);
  await clock.advance(SECOND);
  assert.deepEqual([await ask('alice'), node.calls[1].body.max_blind_ms], ['accepted', 0]);
  node.onCall = unreachable;
  assert.deepEqual([await ask('alice'), await ask('alice', { whenBlind: 'serve' })], ['blind', 'accepted']);
});

it('serves an overdue entry for a limited time if no node responds', async (t) => {
  const { clock, node, deliver, ask } = await setUp(t);
  node.onCall = (call) => call.accept(call.body.token === 'brief' ? { expires_in_ms: 2 * MINUTE } : {});
  for (const token of ['alice', 'bob', 'brief']) await ask(token);
  await ask('alice', { maxAge: HOUR });
  await deliver({ marks: [mark('bob')] });
  node.onCall = unreachable;
  await clock.advance(MINUTE + 10 * SECOND);
  for (const [token, options, expected] of [
    ['alice', {}, 'accepted'],
    ['brief', {}, 'accepted'],
    ['alice', { whenBlind: 'serve 11s' }, 'accepted'],
    ['alice', { whenBlind: 'serve 10s' }, 'unavailable'],
    ['alice', { whenBlind: 'deny' }, 'unavailable'],
    ['alice', { maxAge: HOUR }, 'unavailable'],
    ['alice', { scopes: ['refunds'] }, 'insufficient_scope'],
    ['bob', {}, 'revoked'],
    ['unknown', {}, 'unavailable'],
  ]) {
    assert.equal(await ask(token, options), expected, `${token} ${JSON.stringify(options)}`);
  }
  clock.jumpWall(MINUTE);
  assert.deepEqual([await ask('alice'), await ask('brief')], ['accepted', 'unavailable']);
  clock.jumpWall(4 * MINUTE - 10 * SECOND);
  assert.equal(await ask('alice'), 'unavailable');
});

it('does not serve an entry that lacks a claim pointer during an outage', async (t) => {
  const { node, deliver, ask } = await setUp(t);
  await ask('alice');
  node.onCall = unreachable;
  await deliver({ claims: ['/org'] });
  assert.equal(await ask('alice'), 'unavailable');
});

it('serves stale or runs the fallback only if no node has responded', async (t) => {
  const { clock, node, mesh, deliver, ask } = await setUp(t);
  const { token, claims, name } = jwt('bob');
  const fallback = () => claims;
  await ask('alice');
  await clock.advance(MINUTE);
  const [yes, no, described] = ['accepted', 'unavailable', { error_description: 'as described' }];
  for (const [status, body, expected] of [
    [400, described, [no, no]],
    [401, described, [no, no]],
    [403, described, [no, no]],
    [404, described, [no, no]],
    [503, { reason: 'blind' }, [no, no]],
    [404, undefined, [no, yes]],
    [200, { active: true }, [yes, yes]],
    [308, undefined, [yes, yes]],
    [503, described, [yes, yes]],
  ]) {
    node.onCall = (call) => call.respond(status, body);
    assert.deepEqual([await ask('alice'), await ask(token, { fallback })], expected, `${status}`);
  }
  assert.equal(mesh.lines.length, 5);
  assert.match(mesh.lines.join('\n'), /as described[\s\S]*has no path/);
  assert.equal(await ask(token, { fallback, scopes: ['read'] }), 'insufficient_scope');
  // A JWT library would reject a valid API key, and a broken one would reject every token.
  const throwing = (error) => ({ fallback: () => Promise.reject(error) });
  const rejection = Object.assign(new Error(), { code: 'ERR_JWS_INVALID' });
  assert.equal(await ask(token, throwing(rejection)), 'invalid');
  assert.equal(await ask('an-api-key', throwing(rejection)), 'unavailable');
  assert.equal(await ask(token, throwing(new TypeError('no key'))), 'unavailable');
  await deliver({ marks: [mark(name)] });
  assert.equal(await ask(token, { fallback }), 'revoked');
});

it('never serves a revoked entry again, even if its revocation is deleted too early', async (t) => {
  const { clock, node, mesh, deliver, ask } = await setUp(t);
  const askAll = () => Promise.all([ask('alice'), ask('alice', { maxAge: MINUTE }), ask('bob')]);
  await askAll();
  await deliver({ marks: [mark('alice'), mark('bob')] });
  assert.equal(await ask('alice'), 'revoked');
  node.publish({ past: Date.now() / 1000 + 100_000 });
  await until(() => mesh.status().revocations === 0);
  assert.deepEqual(await askAll(), Array(3).fill('revoked'));
  node.onCall = unreachable;
  await clock.advance(MINUTE);
  assert.deepEqual(await askAll(), Array(3).fill('revoked'));
});

it('scans the cache only when revocations can expire', async (t) => {
  const { Store } = await import(new URL('cache/store.js', import.meta.resolve('authmesh')));
  const { deliver } = await setUp(t);
  const { mock } = t.mock.method(Store.prototype, 'entries');
  for (const past of [5, 5, 4, 6]) await deliver({ past });
  assert.equal(mock.callCount(), 2);
});

it('estimates its memory as entries and revocations come and go', async (t) => {
  const { clock, node, mesh, deliver, ask } = await setUp(t, { cacheSize: 2 });
  await ask('a');
  const { cacheBytes } = mesh.status();
  await clock.advance(MINUTE);
  for (const token of 'abcd') await ask(token);
  assert.equal(mesh.status().cacheBytes, 2 * cacheBytes);
  node.onCall = (call) => call.accept({ claims: { large: 'x'.repeat(10_000) } });
  await ask('d', { maxAge: MINUTE });
  assert.ok(mesh.status().cacheBytes > 2 * cacheBytes + 10_000);
  await deliver({});
  assert.ok(mesh.status().revocationBytes > 0);
  node.publish({ past: Date.now() / 1000 + 100_000 });
  await until(() => mesh.status().revocationBytes === 0);
  await clock.advance(60 * MINUTE);
  assert.equal(mesh.status().cacheBytes, 0);
});

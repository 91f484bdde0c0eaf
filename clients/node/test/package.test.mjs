// Tests the package against `authmesh serve --dev`, whose table has 2,000 revocations of 50 bytes each.

import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { describe, it } from 'node:test';

import { follow, SetupError } from 'authmesh';
import { requireToken } from 'authmesh/express';
import { FakeMesh } from 'authmesh/testing';
import { createRemoteJWKSet, jwtVerify } from 'jose';

import { eventually, issue, judge, NODES, revoke, serve, start, startRelay } from './support.mjs';

const { Table } = await import(new URL('stream/table.js', import.meta.resolve('authmesh')));
const PATIENT = { timeout: 60_000 };

describe('the package', { concurrency: true }, () => {
  it('rejects bad arguments', (t) => {
    const good = { client: 'dev', secret: 's' };
    for (const [address, options, message] of [
      [NODES[0], { ...good, whenblind: 'deny' }, /whenblind is not an option/],
      [NODES[0], { ...good, whenBlind: 'denied' }, /use "serve"/],
      [NODES[0], { ...good, startBlind: 'false' }, /true or false/],
      [NODES[0], { ...good, tls: {} }, /https/],
      [NODES[0], { ...good, logger: {} }, /info and warn/],
      [NODES[0], { client: 'dev' }, /client-secret dev --follower/],
      [NODES[0], undefined, /must be an object/],
      ['localhost:8400', good, /must look like/],
      [NODES.join(), good, /as an array/],
      [[''], good, /an address is empty/],
      [[], good, /is empty/],
    ]) {
      assert.throws(() => follow(address, options), { name: 'TypeError', code: 'ERR_AUTHMESH_ARGUMENT', message });
    }
    assert.throws(() => start(t, NODES).check('a.b.c', Promise.resolve({})), /claims must be an object/);
    assert.throws(() => requireToken(new FakeMesh(), { verify() {}, when_blind: 'deny' }), /when_blind/);
  });

  it('explains why it rejects a token', async (t) => {
    const [mesh, [token, claims]] = [start(t, NODES), await issue('node-reasons')];
    await mesh.ready(PATIENT);
    assert.equal(judge(mesh, `Bearer ${token}`, claims), 'accepted');
    assert.equal(judge(mesh, 'opaque', claims), 'invalid');
    const foreign = () => mesh.check(`${token}x`, { ...claims, iss: 'https://other.example' });
    for (const _ of [1, 2]) assert.throws(foreign, { code: 'ERR_AUTHMESH_ISSUER', message: /other\.example/ });
    assert.equal(mesh.lines.filter((line) => line.includes('other.example')).length, 1);
    for (let n = 0; n < 100; n++) judge(mesh, `${token}x`, { iss: `https://${n}.example` });
    assert.equal(mesh.lines.filter((line) => line.includes('issuer')).length, 16);
    await revoke('node-reasons');
    await eventually(() => judge(mesh, `Bearer ${token}`, claims) === 'revoked');
  });

  it('accepts nothing if the address or the secret is wrong', async (t) => {
    const [token, claims] = await issue('node-wrong');
    const redirect = await serve(t, (_, response) => response.writeHead(308, { Location: '/elsewhere' }).end());
    const page = await serve(t, (_, response) => response.end('<html>'));
    const wrong = [
      [NODES[0], { secret: 'wrong' }, /status 401.*secret/],
      [`${NODES[0]}/path`, {}, /status 404.*server\.listen/],
      [NODES[0].replace('http', 'https'), {}, /TLS failed/],
      [redirect, {}, /redirects to \/elsewhere/],
      [page, {}, /status 200/],
    ].map(([url, options, message]) => [start(t, url, { ...options, startBlind: true }), message]);
    const { url } = await startRelay(t, null);
    const [strict, lenient] = [start(t, url), start(t, url, { startBlind: true })];
    assert.equal(judge(lenient, token, claims), 'blind');
    await eventually(() => judge(lenient, token, claims) === 'accepted');
    assert.equal(judge(strict, token, claims), 'blind');
    assert.equal(await strict.ready(), false);
    for (const [mesh, message] of wrong) {
      // On a busy machine, an attempt can time out, which counts as an outage until the next one.
      await eventually(() => judge(mesh, token, claims) === 'blind');
      const ready = mesh.ready();
      await assert.rejects(ready, SetupError);
      await assert.rejects(ready, { message });
    }
  });

  it('reports an outage, and resumes at another node', async (t) => {
    const [relay, [token, claims]] = [await startRelay(t, NODES[0]), await issue('node-outage')];
    const mesh = start(t, relay.url);
    assert.equal(await mesh.ready(PATIENT), true);
    const { revocations, revocationBytes, blindTime, ...status } = mesh.status();
    const counters = { hits: 0, misses: 0, stale: 0, cached: 0, cacheBytes: 0, missTime: 0, rejections: {} };
    const health = { ready: true, setupError: null, loaded: true, coherent: true, cause: null, blindSince: null };
    assert.deepEqual(status, { ...health, ...counters });
    assert.ok(revocations >= 2000);
    assert.ok(revocationBytes > revocations);

    relay.target = null;
    relay.cut();
    // The log can already have such a warning, from a slow start.
    await eventually(() => !mesh.status().coherent);
    await eventually(() => mesh.lines.some((line) => line.includes(`may be missing: ${new URL(relay.url).host}`)));
    assert.ok(mesh.status().ready);
    assert.ok(mesh.status().cause);
    assert.ok(mesh.status().blindSince <= new Date());
    assert.deepEqual(
      ['serve', 'serve 1h', 'serve 0ms', 'deny'].map((whenBlind) => judge(mesh, token, claims, whenBlind)),
      ['accepted', 'accepted', 'blind', 'blind'],
    );
    await revoke('node-outage');
    relay.target = NODES[1];
    await mesh.ready(PATIENT);
    assert.equal(judge(mesh, token, claims), 'revoked');
    assert.ok(relay.received.at(-1) < relay.received[0] / 3, `${relay.received}`);
    await eventually(() => mesh.lines.at(-1) === 'revocations are complete again');

    assert.ok(mesh.status().blindTime > blindTime);
    mesh.close();
    await eventually(() => mesh.status().cause === 'the mesh is closed');
  });

  it('moves to the next address', async (t) => {
    const relays = [await startRelay(t, NODES[0]), await startRelay(t, null)];
    const [mesh, [token, claims]] = [start(t, [relays[0].url, relays[1].url]), await issue('node-list')];
    assert.equal(await mesh.ready(PATIENT), true);
    [relays[0].target, relays[1].target] = [null, NODES[1]];
    relays[0].cut();
    await revoke('node-list');
    await eventually(() => judge(mesh, token, claims) === 'revoked');
  });

  it('finishes a table that takes longer than a lease', async (t) => {
    const relay = await startRelay(t, NODES[0], 22_000);
    const mesh = start(t, relay.url);
    await eventually(() => mesh.coherent);
    assert.ok(relay.received.slice(1).every((bytes) => bytes < relay.received[0] / 3));
  });

  it('responds with 503 if the JWKS is unavailable, and passes bugs on', async (t) => {
    const [token] = await issue('node-jwks');
    const withKeys = (url) => () => jwtVerify(token, createRemoteJWKSet(new URL(url)));
    for (const [verify, status] of [
      [withKeys((await startRelay(t, null)).url), 503],
      [withKeys(await serve(t, (_, response) => response.writeHead(500).end())), 503],
      [() => jwtVerify(token, new Uint8Array(32)), 401],
      [() => undefinedName, 500],
      [() => undefined, 500],
    ]) {
      const middleware = requireToken(new FakeMesh(), { verify });
      const url = await serve(t, (request, response) => {
        middleware(request, response, (error) => response.writeHead(error ? 500 : 200).end());
      });
      const response = await fetch(url, { headers: { authorization: `bearer ${token}` } });
      assert.deepEqual([response.status, response.headers.has('retry-after')], [status, status === 503]);
    }
  });

  it('deletes expired revocations, and bounds its cache', () => {
    const { messages, tokens } = JSON.parse(readFileSync('vectors.json'));
    const table = new Table(messages[0].key);
    for (const message of messages) table.apply(message);
    const { token, claims } = tokens.find(({ claims }) => claims.sub === 'alice');
    const { marks } = messages.find((message) => message.marks);
    table.apply({ marks, past: marks[0][2] - 1 });
    assert.deepEqual([table.size, table.judge(token, claims)], [marks.length, 'revoked']);
    table.apply({ past: marks[0][2] });
    assert.deepEqual([table.size, table.judge(token, claims)], [0, undefined]);
    // The issuer of a cached token is not looked up again.
    assert.equal(table.judge(token, { iss: 'unknown' }), undefined);
    for (let n = 0; n < 10_000; n++) table.judge(`${token}${n}`, claims);
    assert.equal(table.judge(token, { iss: 'unknown' }), 'issuer');
  });

  it('has a fake', () => {
    const mesh = new FakeMesh({ whenBlind: 'serve 1m' });
    mesh.revoke({ sub: 'alice', roles: 'admin' });
    mesh.revokeToken('stolen');
    assert.equal(judge(mesh, 'a', { sub: 'alice', roles: ['admin'] }), 'revoked');
    assert.equal(judge(mesh, 'a', { sub: 'alice', roles: ['admin'], iat: Date.now() / 1000 + 5 }), 'accepted');
    assert.equal(judge(mesh, 'a', { sub: 'alice' }), 'accepted');
    assert.equal(judge(mesh, 'stolen', {}), 'revoked');
    mesh.goBlind();
    assert.deepEqual([mesh.status().coherent, judge(mesh, 'a', {})], [false, 'accepted']);
    mesh.goBlind(60_000);
    assert.equal(judge(mesh, 'a', {}), 'blind');
    mesh.recover();
    assert.equal(judge(mesh, 'a', {}), 'accepted');
  });
});

// Tests tokens that an application signs itself: at the fake, at a node, and in a service with jsonwebtoken.

import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { readFileSync } from 'node:fs';
import { describe, it } from 'node:test';
import { promisify } from 'node:util';

import { FakeMesh } from 'authmesh/testing';
import express from 'express';
import jwt from 'jsonwebtoken';

import { judge, OWN_TOKENS_SCRIPT, serve, start, startOwnNode } from './support.mjs';
import { importTypeScript } from './typescript.mjs';

const { scopeNames } = await import(new URL('stream/names.js', import.meta.resolve('authmesh')));
const { createMiddleware } = await importTypeScript('revocation-hook.mts');

const DAY = 86_400_000;
const FIXTURE = JSON.parse(readFileSync(`${process.env.MANUAL}/../tests/e2e/fixtures/own-tokens.json`));

function createFake() {
  const { named_claims, claim_rules, refresh_rules, issued_at_claim } = FIXTURE.issuers.cases;
  const rules = { claimRules: claim_rules, refreshRules: refresh_rules, issuedAtClaim: issued_at_claim };
  const ownTokens = { issuer: 'orders', audience: 'orders-api', maxTokenLifetime: DAY, ...rules };
  return new FakeMesh({ namedClaims: named_claims, ownTokens });
}

async function followNode(t) {
  const variables = await startOwnNode(t, 'cases');
  const mesh = start(t, variables.AUTHMESH_URL, { client: 'orders-api', secret: variables.AUTHMESH_SECRET });
  assert.ok(await mesh.ready({ timeout: 60_000 }));
  return createApplication(mesh, variables.JWT_SECRET);
}

function createApplication(mesh, secret = 'the fake does not check signatures') {
  const sign = (changes) => {
    const entries = Object.entries({ iat: 0, exp: 600, user_id: 7, token_type: 'access', ...changes });
    const claims = Object.fromEntries(entries.filter(([, value]) => value !== null));
    const now = Math.floor(Date.now() / 1000);
    for (const name of ['iat', 'exp', 'created']) if (name in claims) claims[name] += now;
    // A user ID with the suffix `n` becomes a long integer.
    return jwt.sign(JSON.stringify(claims).replace(/"(\d+)n"/, '$1'), secret);
  };
  const signIn = (user_id, id) =>
    ['access', 'refresh'].map((type) => sign({ user_id, login: { id }, token_type: type }));
  const codeOf = async (call, token, expectedClaims) => {
    const claims = await mesh[call](token).catch((error) => error);
    if (claims instanceof Error) return claims.reasonCode;
    assert.deepEqual(claims, { ...claims, ...expectedClaims });
    mesh.check(token, claims);
    return '';
  };
  /** The code of each rejection, or an empty string. */
  const codes = async ([access, refresh], expectedClaims) => [
    await codeOf('verify', access, expectedClaims),
    await codeOf('verifyRefreshToken', refresh, expectedClaims),
  ];
  return { mesh, secret, sign, signIn, codes };
}

async function serveHook(t, mesh, secret) {
  const app = express().set('env', 'test');
  app.use(createMiddleware(mesh, secret), (_, response) => response.end());
  const url = await serve(t, app);
  return async (token) => (await fetch(url, { headers: { authorization: `Bearer ${token}` } })).status;
}

async function checkOwnTokens(t, { mesh, secret, sign, signIn, codes }) {
  await t.test('the shared cases', async () => {
    for (const { changes, claims, access, refresh } of FIXTURE.cases) {
      const token = sign(changes);
      assert.deepEqual([changes, ...(await codes([token, token], claims))], [changes, access, refresh]);
    }
  });

  await t.test('both tokens expire', async () => {
    const tokens = ['access', 'refresh'].map((type) => sign({ iat: -200, exp: -100, token_type: type }));
    assert.deepEqual(await codes(tokens), ['expired', 'expired']);
  });

  await t.test('sign-outs cover both tokens, and spare the next sign-in', async () => {
    const [phone, laptop, unseen] = [1, 2, 3].map((session) => signIn('9007199254740993n', session));
    const bystander = signIn('9007199254740992n', 4);
    await mesh.signOutSession(await mesh.verify(phone[0]));
    assert.deepEqual([...(await codes(phone)), ...(await codes(laptop))], ['revoked', 'revoked', '', '']);
    const claims = await mesh.verifyRefreshToken(laptop[1]);
    await mesh.signOut({ token: laptop[1] });
    assert.deepEqual(await codes(laptop), ['', 'revoked']);
    await mesh.signOutUser(claims);
    assert.deepEqual(await codes(signIn('9007199254740993n', 5)), ['', '']);
    assert.deepEqual([...(await codes(unseen)), ...(await codes(bystander))], ['revoked', 'revoked', '', '']);
  });

  await t.test('an ID may be an integer', async () => {
    const [phone, laptop, other] = [signIn(0, 11), signIn(0, 12), signIn('9007199254740995n', 13)];
    await mesh.signOut({ subject: 0, exceptSession: 12 });
    assert.deepEqual([...(await codes(phone)), ...(await codes(laptop))], ['revoked', 'revoked', '', '']);
    await mesh.signOut({ session: 12 });
    await mesh.signOut({ subject: 9007199254740995n });
    assert.deepEqual([...(await codes(laptop)), ...(await codes(other))], Array(4).fill('revoked'));
  });

  await t.test('check takes a missing session from the token', async () => {
    for (const [session, login] of Object.entries({ absent: undefined, null: null, empty: {} })) {
      const tokens = ['seen', 'unseen'].map((jti) => sign({ login: { id: session }, jti }));
      const check = (token) => judge(mesh, token, { ...jwt.decode(token), iss: 'orders', login });
      assert.equal(check(tokens[0]), 'accepted');
      await mesh.signOut({ session });
      assert.deepEqual(tokens.map(check), ['revoked', 'revoked']);
    }
  });

  await t.test('check rejects a token from the future', () => {
    const tokens = [290, 400, Date.now()].map((ahead) => sign({ iat: ahead, exp: ahead + 600 }));
    const reasons = tokens.map((token) => judge(mesh, token, { ...jwt.decode(token), iss: 'orders' }));
    assert.deepEqual(reasons, ['accepted', 'invalid', 'invalid']);
  });

  await t.test('check applies both values of a replaced claim', async () => {
    for (const target of ['subject', 'session']) {
      for (const owner of ['token', 'service']) {
        const ids = { token: `token-${target}-${owner}`, service: `service-${target}-${owner}` };
        const token = sign({ user_id: ids.token, login: { id: ids.token } });
        const claims = { ...jwt.decode(token), iss: 'orders', user_id: ids.service, login: { id: ids.service } };
        assert.equal(judge(mesh, token, claims), 'accepted');
        await mesh.signOut({ [target]: ids[owner] });
        assert.equal(judge(mesh, token, claims), 'revoked', ids[owner]);
      }
    }
  });

  await t.test('the hook of express-jwt rejects refresh tokens and signed-out tokens', async (t) => {
    const [statusOf, [access, refresh]] = [await serveHook(t, mesh, secret), signIn(45, 31)];
    assert.equal(await statusOf(access), 200);
    assert.equal(await statusOf(refresh), 401);
    await mesh.signOut({ token: access });
    assert.equal(await statusOf(access), 401);
  });

  await t.test('claims without iss belong to the issuer that omits it', async () => {
    const tokens = signIn(44, 30);
    await assert.rejects(mesh.signOutUser({ sub: '44' }), { name: 'SignOutError' });
    await mesh.signOutUser(jwt.decode(tokens[0]));
    assert.deepEqual(await codes(tokens), ['revoked', 'revoked']);
  });

  await t.test('check needs claims that a sign-out cannot miss', async () => {
    const token = sign({ user_id: 43, sub: 'the same for all' });
    const claims = { ...jwt.decode(token), iss: 'orders' };
    const reasons = ['iss', 'user_id', 'iat'].map((name) => judge(mesh, token, { ...claims, [name]: undefined }));
    assert.deepEqual([...reasons, judge(mesh, token, claims)], ['issuer', 'invalid', 'invalid', 'accepted']);
    await mesh.signOutUser(claims);
    assert.equal(judge(mesh, token, claims), 'revoked');
  });
}

// The two run at the same time, because most of their sign-outs wait for the next second.
describe("an application's own tokens", { concurrency: true }, () => {
  it('work with the fake', (t) => checkOwnTokens(t, createApplication(createFake())));
  it('work with a node', async (t) => checkOwnTokens(t, await followNode(t)));
});

it('the hook of express-jwt responds with 503 until the revocations have arrived', async (t) => {
  const unavailableNode = await serve(t, (_, response) => response.writeHead(503).end());
  const { mesh, secret, sign } = createApplication(start(t, unavailableNode));
  const statusOf = await serveHook(t, mesh, secret);
  assert.equal(await statusOf(sign()), 503);
});

it('a replaced claim keeps the scope names of the payload', () => {
  const payload = { iss: 'provider', sub: 'ann', jti: '1', azp: 'web', org: { teams: ['red'] } };
  const replaced = { iss: 'provider', sub: 7, jti: '2', client_id: 'app', org: { teams: ['blue'] } };
  const token = jwt.sign(payload, 'unused');
  const names = (claims) => scopeNames(Buffer.from('key'), { extraClaims: [] }, ['/org/teams'], token, claims);
  const lost = names(payload).filter((name) => !names(replaced).includes(name));
  assert.deepEqual(lost, []);
});

it('the fake takes own tokens only if it is told to', async () => {
  const { signIn, codes } = createApplication(new FakeMesh());
  assert.deepEqual(await codes(signIn(41, 1)), ['invalid', 'invalid']);
  const mesh = createFake();
  assert.equal((await mesh.verify(mesh.issue({ sub: 'ann' }))).sub, 'ann');
  for (const ownTokens of ['orders', {}, { issuer: 'a', claimRules: '/b' }, { issuer: 'a', claimRules: ['b=c'] }]) {
    assert.throws(() => new FakeMesh({ ownTokens }), { code: 'ERR_AUTHMESH_ARGUMENT' });
  }
});

it('in the fake, claims without iss never belong to a provider', async () => {
  for (const mesh of [createFake(), new FakeMesh()]) {
    mesh.issue({ iss: 'provider', sub: '41' });
    await assert.rejects(mesh.signOutUser({ sub: '41', user_id: 41 }), /no iss/);
  }
});

it("the fake's limit on lifetimes is optional, and at most that of a node", async () => {
  const create = (maxTokenLifetime) => new FakeMesh({ ownTokens: { issuer: 'orders', maxTokenLifetime } });
  const token = jwt.sign({ sub: 'ann' }, 'unused', { expiresIn: '30d' });
  await create(undefined).verify(token);
  await assert.rejects(create(7 * DAY).verify(token), { reason: 'lifetime' });
  for (const limit of [0, '24h', 7 * DAY + 1]) assert.throws(() => create(limit), /7 days/);
});

it("the fake's watches and outages apply to own tokens", async () => {
  const { mesh, signIn, codes } = createApplication(createFake());
  const [tokens, signal] = [signIn(41, 1), mesh.watch(signIn(42, 2)[0])];
  assert.deepEqual([...(await codes(tokens)), signal.aborted], ['', '', false]);
  mesh.revoke({ sub: '42' });
  mesh.goBlind();
  assert.deepEqual([...(await codes(tokens)), signal.reason.reason], ['', 'unavailable', 'revoked']);
});

it('a sign-out holds on two instances of a service with jsonwebtoken', async () => {
  await promisify(execFile)('python3', [
    OWN_TOKENS_SCRIPT,
    'service',
    'sub',
    process.execPath,
    'service-jsonwebtoken.mjs',
  ]);
});

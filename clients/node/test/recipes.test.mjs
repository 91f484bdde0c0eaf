// Tests the manual's recipes and bundles, with the real libraries and `authmesh serve --dev`.

import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { once } from 'node:events';
import { readFileSync, writeFileSync } from 'node:fs';
import http from 'node:http';
import { createRequire } from 'node:module';
import { it } from 'node:test';
import { pathToFileURL } from 'node:url';
import { promisify } from 'node:util';

import { Client, StreamableHTTPClientTransport } from '@modelcontextprotocol/client';
import { Refused, SetupError, SignOutError } from 'authmesh';
import { build } from 'esbuild';
import { exportJWK, generateKeyPair, SignJWT } from 'jose';
import { Server } from 'socket.io';
import { io } from 'socket.io-client';
import { WebSocket, WebSocketServer } from 'ws';

import { send } from './scripted.mjs';
import { issue, listen, NODES, revoke, serve, start, startRelay } from './support.mjs';
import { importTypeScript } from './typescript.mjs';

const SOURCES = ['nest-app.mts', 'mcp.mts', 'sockets.mts', 'revocation-hook.mts'];
const { createApp } = await importTypeScript('mcp.mts');
const { protectSocketIo, protectWebSockets } = await importTypeScript('sockets.mts');
const require = createRequire(import.meta.url);
const run = (...args) => promisify(execFile)(process.execPath, args);
const PATIENT = { timeout: 120_000 };

function bundle(contents, format, outfile) {
  return build({ stdin: { contents, resolveDir: '.' }, bundle: true, minify: true, platform: 'node', format, outfile });
}

it("has the manual's TypeScript in files that compile", async () => {
  const dedent = (text) => text.replace(/^ +/gm, '');
  const sources = dedent(SOURCES.map((name) => readFileSync(name, 'utf8')).join(''));
  const blocks = [...readFileSync(`${process.env.MANUAL}/services/node.md`, 'utf8').matchAll(/```ts\n(.*?)```/gs)];
  assert.ok(blocks.length > 0);
  for (const part of blocks.flatMap(([, block]) => dedent(block).split('\n\n')))
    assert.ok(sources.includes(part), part);

  const typed = `
    import type { Claims } from 'authmesh';
    declare module 'authmesh' { interface Claims { tenant?: string } }
    export const read = ({ sub, exp, tenant }: Claims): [string?, number?, string?] => [sub, exp, tenant];
    export const narrow = (claims: Record<string, unknown>): Claims => claims;`;
  writeFileSync('typed-claims.cts', typed);
  const flags = '--strict --noEmit --skipLibCheck --allowJs --experimentalDecorators --module nodenext --types node';
  const files = ['typed-claims.cts', 'own-mesh.mts', ...SOURCES];
  const compiled = run(require.resolve('typescript/bin/tsc'), ...flags.split(' '), ...files);
  await compiled.catch(({ stdout }) => assert.fail(stdout));
});

it("verifies the audience of any provider in the manual's own function", async (t) => {
  const { publicKey, privateKey } = await generateKeyPair('RS256');
  const jwks = JSON.stringify({ keys: [await exportJWK(publicKey)] });
  process.env.JWKS_URL = await serve(t, (_, response) => response.end(jwks));

  const page = readFileSync(`${process.env.MANUAL}/services/node.md`, 'utf8');
  const [definitions] = page.match(/import \{ createRemoteJWKSet.*?(?=const app)/s);
  const program = definitions.replace(/const mesh.*/, '');
  writeFileSync('own-function.mjs', program.replace('const authenticate = requireToken(mesh, ', 'export default ('));
  const { verify } = (await import(pathToFileURL('own-function.mjs'))).default;

  for (const [claims, expected] of [
    [{ aud: 'orders-api', azp: 'web' }, 'accepted'],
    [{ aud: ['billing', 'orders-api'] }, 'accepted'],
    [{ azp: 'orders-api' }, 'accepted'],
    [{ client_id: 'orders-api', token_use: 'access' }, 'accepted'],
    [{ aud: 'billing', azp: 'orders-api' }, 'ERR_JWT_INVALID'],
    [{ aud: 'orders-api', token_use: 'id' }, 'ERR_JWT_INVALID'],
    [{}, 'no verdict'],
  ]) {
    const unsigned = new SignJWT({ iss: 'https://login.example.com', ...claims }).setProtectedHeader({ alg: 'RS256' });
    const outcome = await verify(await unsigned.sign(privateKey)).then(
      () => 'accepted',
      (error) => error.code ?? 'no verdict',
    );
    assert.equal(outcome, expected, JSON.stringify(claims));
  }
});

it('runs in a bundle of either format', async (t) => {
  const [token] = await issue('node-bundle');
  const program = `
    import { follow } from 'authmesh';
    import 'authmesh/express';
    import 'authmesh/testing';
    const mesh = follow(process.argv[2], { client: 'dev', secret: process.env.AUTHMESH_SECRET });
    mesh.verify(process.argv[3]).then(({ sub }) => console.log(sub));`;
  for (const [format, file] of Object.entries({ esm: 'bundle.mjs', cjs: 'bundle.cjs' })) {
    const skip = format === 'esm' && !process.getBuiltinModule && 'this format needs Node.js 20.16';
    await t.test(format, { skip }, async () => {
      await bundle(program, format, file);
      assert.equal((await run(file, NODES[0], token)).stdout, 'node-bundle\n');
    });
  }
});

it('shares errors and a mesh with a second copy', async (t) => {
  await bundle("module.exports = { ...require('authmesh'), ...require('authmesh/express') }", 'cjs', 'copy.cjs');
  const copy = require('./copy.cjs');
  const classes = [copy.Refused, copy.SetupError, copy.SignOutError, class extends copy.Refused {}];
  const errors = [new Refused('revoked'), new SetupError(''), new SignOutError(''), new Error(), null];
  const found = errors.map((error) => classes.findLastIndex((one) => error instanceof one));
  assert.deepEqual(found, [0, 1, 2, -1, -1]);
  assert.equal((await send(copy.requireToken(start(t, NODES)), 'forged'))[0], 401);
});

// In these tests, the mesh follows the second node, and the first node revokes.

it('protects an MCP server', PATIENT, async (t) => {
  if (!globalThis.crypto) return t.skip('the MCP SDK needs Node.js 20');
  const relay = await startRelay(t, NODES[1]);
  const url = new URL('/mcp', await serve(t, createApp(start(t, relay.url))));
  const challenge = (await fetch(url)).headers.get('www-authenticate');
  const { pathname } = new URL(/^Bearer resource_metadata="(.*)"$/.exec(challenge)[1]);
  assert.ok((await (await fetch(new URL(pathname, url))).json()).authorization_servers);

  const headersOf = async (sub) => ({ headers: { authorization: `Bearer ${(await issue(sub))[0]}` } });
  const requestInit = await headersOf('node-mcp');
  const client = new Client({ name: 'test', version: '1.0.0' });
  t.after(() => client.close());
  await client.connect(new StreamableHTTPClientTransport(url, { requestInit }));
  assert.equal((await client.callTool({ name: 'whoami' })).content[0].text, 'node-mcp');
  await new Promise((onprogress, reject) => client.callTool({ name: 'wait' }, { onprogress }).catch(reject));
  const broken = new Promise((onerror) => Object.assign(client, { onerror }));
  await revoke('node-mcp');
  assert.match((await broken).message, /stream disconnected/);
  assert.equal((await fetch(url, requestInit)).status, 401);

  relay.target = null;
  relay.cut();
  assert.equal((await fetch(url, await headersOf('node-mcp-outage'))).status, 503);
});

it('protects WebSockets', PATIENT, async (t) => {
  const server = http.createServer();
  const wss = new WebSocketServer({ noServer: true }).on('connection', (ws, _, { sub }) => ws.send(sub));
  protectWebSockets(start(t, NODES[1]), server, wss);
  const url = await listen(t, server);
  const [token] = await issue('node-ws');
  const socket = new WebSocket(url, ['bearer', token]);
  assert.deepEqual([String((await once(socket, 'message'))[0]), socket.protocol], ['node-ws', 'bearer']);
  await Promise.all([once(socket, 'close'), revoke('node-ws')]);
  for (const offer of [['bearer', token], ['bearer'], []]) {
    await assert.rejects(once(new WebSocket(url, offer), 'open'), /401/);
  }
});

it('protects socket.io', PATIENT, async (t) => {
  const server = http.createServer();
  const sockets = new Server(server);
  sockets.on('connection', (socket) => socket.send(socket.data.claims.sub));
  t.after(() => sockets.close());
  protectSocketIo(start(t, NODES[1]), sockets);
  const url = await listen(t, server);
  const connect = (token) => {
    const client = io(url, { auth: { token }, forceNew: true, reconnectionDelay: 10, transports: ['websocket'] });
    t.after(() => client.close());
    return client;
  };
  const [token] = await issue('node-io');
  const socket = connect(token);
  assert.deepEqual(await once(socket, 'message'), ['node-io']);

  [socket.auth.token] = await issue('node-io-renewed');
  const greeting = once(socket, 'message');
  await Promise.all([once(socket, 'disconnect'), revoke('node-io')]);
  assert.ok(socket.active, 'the client has given up');
  assert.deepEqual(await greeting, ['node-io-renewed']);

  for (const [reason, bad] of Object.entries({ revoked: token, missing: undefined, invalid: 7 })) {
    assert.equal((await once(connect(bad), 'connect_error'))[0].message, reason);
  }
});

// Helpers for the tests. The environment has the addresses and credentials of a running `authmesh serve --dev`.

import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import http from 'node:http';
import net from 'node:net';
import { createInterface } from 'node:readline';
import { setTimeout as sleep } from 'node:timers/promises';

import { follow } from 'authmesh';

/** `npm test` starts the nodes only for a file that imports this. */
export const NODES = process.env.NODES?.split(',');
export const OWN_TOKENS_SCRIPT = `${process.env.MANUAL}/../tests/support/tools/own_tokens.py`;
const secret = process.env.AUTHMESH_SECRET ?? 'secret';

/** A mesh that is closed after the test, with its log in `mesh.lines`. */
export function start(t, addresses, options) {
  const lines = [];
  const logger = { info: (line) => lines.push(line), warn: (line) => lines.push(line) };
  const mesh = follow(addresses, { client: 'dev', secret, logger, ...options });
  t.after(() => mesh.close());
  return Object.assign(mesh, { lines });
}

/** Starts a node for an application's own tokens, and returns the environment of a service. */
export async function startOwnNode(t, issuer) {
  const script = spawn('python3', [OWN_TOKENS_SCRIPT, 'node', issuer], { stdio: ['pipe', 'pipe', 'inherit'] });
  t.after(() => script.stdin.end());
  return JSON.parse((await once(createInterface(script.stdout), 'line'))[0]);
}

/** A token and its claims. */
export async function issue(sub) {
  const response = await fetch(`${process.env.ISSUER}/token`, { method: 'POST', body: new URLSearchParams({ sub }) });
  const token = (await response.text()).trim();
  return [token, JSON.parse(Buffer.from(token.split('.')[1], 'base64url'))];
}

export async function revoke(subject) {
  const headers = { authorization: `Bearer ${process.env.ADMIN_TOKEN}` };
  const body = JSON.stringify({ subject });
  const response = await fetch(`${process.env.ADMIN}/v1/revocations`, { method: 'POST', headers, body });
  assert.equal(response.status, 200, await response.text());
}

/** The reason for which the mesh rejects a token, or "accepted". */
export function judge(mesh, ...args) {
  try {
    mesh.check(...args);
    return 'accepted';
  } catch (error) {
    if (!error.reason) throw error;
    return error.reason;
  }
}

export async function eventually(condition) {
  const deadline = Date.now() + 60_000;
  while (!condition()) {
    assert.ok(Date.now() < deadline, `not within a minute: ${condition}`);
    await sleep(10);
  }
}

/** Starts a server, and returns its address. */
export async function listen(t, server) {
  await once(server.listen(0, '127.0.0.1'), 'listening');
  t.after(() => server.close());
  return `http://127.0.0.1:${server.address().port}`;
}

/** The address of an HTTP server. */
export const serve = (t, handler) => listen(t, http.createServer(handler));

/** A TCP relay to `relay.target`. It closes connections while that is null. `received` has the bytes of each stream. */
export async function startRelay(t, target, bytesPerSecond = Infinity) {
  const sockets = [];
  const relay = { target, received: [], cut: () => sockets.splice(0).map((socket) => socket.destroy()) };
  const server = net.createServer(async (client) => {
    if (!relay.target) return client.destroy();
    const node = net.connect(new URL(relay.target).port, '127.0.0.1');
    const index = relay.received.push(0) - 1;
    sockets.push(client, node);
    client.on('error', () => {}).on('close', () => node.destroy());
    client.pipe(node);
    try {
      for await (const data of node) {
        for (let at = 0; at < data.length; at += 4096) {
          const part = data.subarray(at, at + 4096);
          relay.received[index] += part.length;
          client.write(part);
          await sleep((part.length / bytesPerSecond) * 1000);
        }
      }
    } catch {
      // One side has hung up.
    }
    client.destroy();
  });
  t.after(relay.cut);
  return Object.assign(relay, { url: await listen(t, server) });
}

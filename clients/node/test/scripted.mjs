// A scripted node and a virtual clock, for what a real node cannot do on demand.

import assert from 'node:assert/strict';
import { text } from 'node:stream/consumers';
import { setImmediate as nextTurn, setTimeout as sleep } from 'node:timers/promises';

import { serve, start } from './support.mjs';

export const [SECOND, MINUTE, HOUR] = [1000, 60_000, 3_600_000];
export const KEY = 'AAAA';
export const ISSUER = 'https://login.example';

/** Waits in real time, also while the clock is virtual. */
export async function until(condition) {
  const deadline = process.uptime() + 60;
  for (let turns = 0; !condition(); turns++) {
    assert.ok(process.uptime() < deadline, `not within a minute: ${condition}`);
    await (turns < 10 ? nextTurn() : sleep(2));
  }
}

/** The reason for which a call rejects a token, or "accepted". */
export async function verdict(promise) {
  try {
    await promise;
    return 'accepted';
  } catch (error) {
    if (!error.reason) throw error;
    return error.reason;
  }
}

/** Resolves to the status and the challenge of the middleware's response. */
export function send(middleware, token) {
  return new Promise((resolve) => {
    const response = { writeHead: (status, headers) => resolve([status, headers['WWW-Authenticate']]), end() {} };
    middleware({ headers: { authorization: `Bearer ${token}` } }, response, (error) => resolve([error ? 500 : 200]));
  });
}

/** Stops both clocks and the global timers until the end of the test, so that a slow machine changes no result. */
export function stopClock(t) {
  const timers = new Set();
  let [monotonic, wallOffset] = [0, 1_800_000_000_000];
  const schedule = (callback, delay, repeats, args = []) => {
    const timer = { callback, args, delay, repeats, at: monotonic + delay, unref: () => timer };
    timer.refresh = () => Object.assign(timer, { at: monotonic + delay });
    timers.add(timer);
    return timer;
  };
  for (const [object, name, replacement] of [
    [performance, 'now', () => monotonic],
    [Date, 'now', () => monotonic + wallOffset],
    [globalThis, 'setTimeout', (callback, delay, ...args) => schedule(callback, delay, false, args)],
    [globalThis, 'setInterval', (callback, delay) => schedule(callback, delay, true)],
    [globalThis, 'clearTimeout', (timer) => timers.delete(timer)],
    [globalThis, 'clearInterval', (timer) => timers.delete(timer)],
  ]) {
    const original = object[name];
    const replace = (value) => Object.defineProperty(object, name, { value, configurable: true, writable: true });
    replace(replacement);
    t.after(() => replace(original));
  }
  return {
    timers,
    /** Each timer that is due fires once. */
    async advance(milliseconds) {
      monotonic += milliseconds;
      for (const timer of [...timers]) {
        if (timer.at > monotonic || !timers.has(timer)) continue;
        if (timer.repeats) timer.refresh();
        else timers.delete(timer);
        timer.callback(...timer.args);
      }
      await nextTurn();
    },
    jumpWall(milliseconds) {
      wallOffset += milliseconds;
    },
  };
}

/** A revocation of every token with this name. */
export const mark = (name) => [name, null, Date.now() / 1000 + 86_400];

/**
 * A node that accepts any token. A token's scope names are its parts between dots, and each part after each pointer.
 * `onCall` gets each call, and may respond later or never.
 */
export async function startNode(t, settings) {
  const streams = new Set();
  const send = (stream, message) => stream.write(`data: ${JSON.stringify(message)}\n\n`);
  const node = {
    key: KEY,
    table: { marks: [], claims: [] },
    leaseEnd: performance.now() + 24 * HOUR,
    hasStream: true,
    calls: [],
    reports: [],
    streams,
    onReport: (call) => call.respond(200, {}),
    onCall: (call) => call.accept(),
    ...settings,
    publish({ marks = [], claims = [], ...rest }) {
      node.table = { ...node.table, ...rest };
      node.table.marks.push(...marks);
      node.table.claims.push(...claims);
      for (const stream of streams) send(stream, { marks, claims, ...rest });
    },
    endStreams() {
      for (const stream of streams) stream.end();
      streams.clear();
    },
    /** Leaves all further calls to the test. */
    hold() {
      node.onCall = () => {};
    },
    async call(index) {
      await until(() => node.calls.length > index);
      return node.calls[index];
    },
  };
  node.url = await serve(t, async (request, response) => {
    if (request.method === 'POST') {
      const call = toCall(node, JSON.parse(await text(request)), response);
      if (request.url.endsWith('/report')) {
        node.reports.push(call.body);
        return node.onReport(call);
      }
      node.calls.push(call);
      return node.onCall(call);
    }
    if (!node.hasStream) return response.writeHead(503).end();
    streams.add(response.writeHead(200, { 'Content-Type': 'text/event-stream' }));
    response.on('close', () => streams.delete(response));
    send(response, { key: node.key, issuers: [[ISSUER, []]], lifetimes: [[0, 86_400]] });
    send(response, { ...node.table, until: Math.max(node.leaseEnd - performance.now(), 0) });
  });
  return node;
}

function toCall(node, body, response) {
  const respond = (status, json) => response.writeHead(status).end(JSON.stringify(json));
  const accept = (fields) => {
    const parts = body.token.split('.');
    const names = ['', ...body.claim_pointers].flatMap((pointer) => parts.map((part) => pointer + part));
    const claims = { sub: parts[0], scope: 'read write', org: { roles: ['clerk'] } };
    const times = { iat: 1000, ttl_ms: MINUTE, expires_in_ms: HOUR };
    respond(200, { active: true, claims, names, key: node.key, stale: false, ...times, ...fields });
  };
  const reject = (reason) => respond(200, { active: false, reason, description: `because of ${reason}` });
  const signOut = (marks, receipt) => {
    const succeeded = receipt?.state !== 'unconfirmed';
    respond(200, { key: node.key, marks, receipt: { state: 'committed', succeeded, effects: [], ...receipt } });
  };
  return { path: response.req.url, body, response, socket: response.socket, respond, accept, reject, signOut };
}

/** A stopped clock, a scripted node, and a mesh that follows it. `lease` is in milliseconds. */
export async function setUp(t, { lease = 24 * HOUR, hasStream = true, tags, ...options } = {}) {
  const clock = stopClock(t);
  const node = await startNode(t, { leaseEnd: lease, hasStream, table: { marks: [], claims: [], tags } });
  const mesh = start(t, node.url, options);
  if (hasStream) await until(() => mesh.status().loaded);
  const deliver = (message) => deliverTo(mesh, node, message);
  return { clock, node, mesh, deliver, ask: (token, settings) => verdict(mesh.verify(token, settings)) };
}

/** Two nodes. The mesh follows the first one, and has called it once. */
export async function setUpPair(t, options) {
  const clock = stopClock(t);
  const nodes = [await startNode(t), await startNode(t, { hasStream: false })];
  const addresses = nodes.map(({ url }) => url);
  const mesh = start(t, addresses, options);
  await until(() => mesh.coherent);
  await mesh.verify('first');
  return { clock, nodes, mesh };
}

/** Moves the stream, and returns when the mesh has a lease from the new node. */
export async function move(mesh, from, to) {
  from.hasStream = false;
  to.hasStream = true;
  from.endStreams();
  await deliverTo(mesh, to, {});
}

let sentinels = 0;

/** Returns when the mesh has received the message. */
export async function deliverTo(mesh, node, { marks = [], ...message }) {
  const before = mesh.status().revocations;
  node.publish({ marks: [...marks, mark(`sentinel ${sentinels++}`)], ...message });
  await until(() => mesh.status().revocations > before);
}

/** A linear congruential generator of integers below a limit. */
export function createRandom(seed) {
  let state = seed;
  return (limit) => {
    state = (Math.imul(state, 1_664_525) + 1_013_904_223) >>> 0;
    return Math.floor((state / 2 ** 32) * limit);
  };
}

/** Makes a node respond like a proxy that cannot reach it. */
export const unreachable = (call) => call.respond(502);

const { scopeNames } = await import(new URL('stream/names.js', import.meta.resolve('authmesh')));

/** An unsigned JWT that expires in an hour, its claims, and its first scope name. */
export function jwt(sub) {
  const iat = Math.floor(Date.now() / 1000);
  const claims = { iss: ISSUER, sub, iat, exp: iat + 3600 };
  const token = `${[{}, claims].map((part) => Buffer.from(JSON.stringify(part)).toString('base64url')).join('.')}.x`;
  const [name] = scopeNames(Buffer.from(KEY, 'base64url'), { extraClaims: [] }, [], token, claims);
  return { token, claims, name };
}

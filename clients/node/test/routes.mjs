// What the services for the shared behavior tests have in common.

import { readFileSync } from 'node:fs';
import { follow } from 'authmesh';

const { AUTHMESH_URL, AUTHMESH_CLIENT, AUTHMESH_SECRET, AUTHMESH_CA_FILE } = process.env;
const tls = AUTHMESH_CA_FILE ? { ca: readFileSync(AUTHMESH_CA_FILE) } : undefined;
export const mesh = follow(AUTHMESH_URL.split(','), { client: AUTHMESH_CLIENT, secret: AUTHMESH_SECRET, tls });

/** The routes that respond with the claims, and their options. */
export const ROUTES = {
  '/orders': {},
  '/refunds': { scopes: ['refunds'] },
  '/deny': { whenBlind: 'deny' },
  '/fresh': { maxAge: 0 },
  '/role': { rolesAny: ['admin'] },
  '/tenant': { claims: { tenant: 'acme' } },
};

export function sendWatched(request, response) {
  const closed = new AbortController();
  response.on('close', () => closed.abort());
  response.writeHead(200, { 'Content-Type': 'text/plain' }).write('open\n');
  const watch = mesh.watch(request.headers.authorization, { signal: closed.signal });
  watch.addEventListener('abort', () => response.end('closed\n'));
}

export function sendEvents(response) {
  response.writeHead(200, { 'Content-Type': 'text/event-stream' }).write(': open\n\n');
  const timer = setInterval(() => response.write(': tick\n\n'), 200);
  response.on('close', () => clearInterval(timer));
}

export async function signOut(body, reply) {
  const { except_session: exceptSession, ...target } = body ?? {};
  try {
    const receipt = await mesh.signOut({ ...target, exceptSession });
    return reply.status(200).send({ state: receipt.state, receipt });
  } catch (error) {
    return reply.status(502).send({ error: error.message });
  }
}

export async function signOutCaller(kind, claims, reply) {
  try {
    const receipt = await mesh[kind === 'user' ? 'signOutUser' : 'signOutSession'](claims, { why: 'a test' });
    return reply.status(200).send({ succeeded: receipt.succeeded });
  } catch ({ message, retryable, receipt }) {
    return reply.status(502).send({ error: message, retryable, succeeded: receipt?.succeeded });
  }
}

export function status() {
  const { coherent, hits, misses, stale, cached, ready, rejections, setupError } = mesh.status();
  return { pid: process.pid, coherent, hits, misses, stale, cached, ready, rejections, setup_error: setupError };
}

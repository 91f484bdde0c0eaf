// The service for the behavior tests that all packages share. It works with Express 4 and 5.

import { readFileSync } from 'node:fs';
import { follow } from 'authmesh';
import { requireToken } from 'authmesh/express';
import express from 'express';

const { AUTHMESH_URL, AUTHMESH_CLIENT, AUTHMESH_SECRET, AUTHMESH_CA_FILE, PORT } = process.env;
const tls = AUTHMESH_CA_FILE ? { ca: readFileSync(AUTHMESH_CA_FILE) } : undefined;
const mesh = follow(AUTHMESH_URL.split(','), { client: AUTHMESH_CLIENT, secret: AUTHMESH_SECRET, tls });
const app = express();
const sendClaims = (request, response) => response.json(request.claims);

app.use((_, response, next) => {
  response.set('X-Pid', String(process.pid));
  next();
});
app.get('/orders', requireToken(mesh), sendClaims);
app.get('/refunds', requireToken(mesh, { scopes: ['refunds'] }), sendClaims);
app.get('/deny', requireToken(mesh, { whenBlind: 'deny' }), sendClaims);
app.get('/fresh', requireToken(mesh, { maxAge: 0 }), sendClaims);
app.get('/stream', requireToken(mesh), (request, response) => {
  const closed = new AbortController();
  response.on('close', () => closed.abort());
  response.type('text').write('open\n');
  const watch = mesh.watch(request.headers.authorization, { signal: closed.signal });
  watch.addEventListener('abort', () => response.end('closed\n'));
});
app.post('/sign-out', express.json({ type: () => true }), async (request, response) => {
  const { except_session: exceptSession, ...target } = request.body ?? {};
  try {
    response.json({ state: (await mesh.signOut({ ...target, exceptSession })).state });
  } catch (error) {
    response.status(502).json({ error: error.message });
  }
});
app.post('/sign-out/:kind', express.json(), async ({ params, body: claims }, response) => {
  try {
    const receipt = await mesh[params.kind === 'user' ? 'signOutUser' : 'signOutSession'](claims, { why: 'a test' });
    response.json({ succeeded: receipt.succeeded });
  } catch ({ message, retryable, receipt }) {
    response.status(502).json({ error: message, retryable, succeeded: receipt?.succeeded });
  }
});
app.get('/status', (_, response) => {
  const { coherent, hits, misses, stale, cached } = mesh.status();
  response.json({ pid: process.pid, coherent, hits, misses, stale, cached });
});

app.listen(Number(PORT), '127.0.0.1');

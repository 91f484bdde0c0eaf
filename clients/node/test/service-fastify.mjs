// The service for the behavior tests that all packages share.

import { follow } from 'authmesh';
import { requireToken } from 'authmesh/fastify';
import Fastify from 'fastify';

const { AUTHMESH_URL, AUTHMESH_CLIENT, AUTHMESH_SECRET, PORT } = process.env;
const mesh = follow(AUTHMESH_URL.split(','), { client: AUTHMESH_CLIENT, secret: AUTHMESH_SECRET });
const app = Fastify();
const guarded = (options) => ({ onRequest: requireToken(mesh, options) });
const sendClaims = (request) => request.claims;

app.addHook('onRequest', (_, reply, done) => {
  reply.raw.setHeader('X-Pid', process.pid);
  done();
});
app.get('/orders', guarded(), sendClaims);
app.get('/refunds', guarded({ scopes: ['refunds'] }), sendClaims);
app.get('/deny', guarded({ whenBlind: 'deny' }), sendClaims);
app.get('/fresh', guarded({ maxAge: 0 }), sendClaims);
app.get('/stream', guarded(), (request, reply) => {
  const [response, closed] = [reply.hijack().raw, new AbortController()];
  response.on('close', () => closed.abort());
  response.writeHead(200, { 'Content-Type': 'text/plain' }).write('open\n');
  const watch = mesh.watch(request.headers.authorization, { signal: closed.signal });
  watch.addEventListener('abort', () => response.end('closed\n'));
});
app.post('/sign-out', async (request, reply) => {
  const { except_session: exceptSession, ...target } = request.body ?? {};
  try {
    return { state: (await mesh.signOut({ ...target, exceptSession })).state };
  } catch (error) {
    return reply.code(502).send({ error: error.message });
  }
});
app.get('/status', () => {
  const { coherent, hits, misses, stale, cached } = mesh.status();
  return { pid: process.pid, coherent, hits, misses, stale, cached };
});

await app.listen({ port: Number(PORT), host: '127.0.0.1' });

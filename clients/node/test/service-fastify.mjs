// The service for the behavior tests that all packages share.

import { requireToken } from 'authmesh/fastify';
import Fastify from 'fastify';

import { mesh, ROUTES, sendEvents, sendWatched, signOut, signOutCaller, status } from './routes.mjs';

const app = Fastify();
const guarded = (options) => ({ onRequest: requireToken(mesh, options) });
const sendClaims = (request) => request.claims;

app.addHook('onRequest', (_, reply, done) => {
  reply.raw.setHeader('X-Pid', process.pid);
  done();
});
for (const [path, options] of Object.entries(ROUTES)) app.get(path, guarded(options), sendClaims);
app.get('/optional', guarded({ optional: true }), (request) => ({ sub: request.claims?.sub ?? null }));
app.get('/stream', guarded(), (request, reply) => sendWatched(request, reply.hijack().raw));
app.get('/events', guarded(), (_, reply) => sendEvents(reply.hijack().raw));
app.post('/sign-out', ({ body }, reply) => signOut(body, reply));
app.post('/sign-out/:kind', ({ params, body }, reply) => signOutCaller(params.kind, body, reply));
app.get('/status', status);

await app.listen({ port: Number(process.env.PORT), host: '127.0.0.1' });

// The service for the behavior tests that all packages share. It works with Express 4 and 5.

import { requireToken } from 'authmesh/express';
import express from 'express';

import { mesh, ROUTES, sendEvents, sendWatched, signOut, signOutCaller, status } from './routes.mjs';

const app = express();
const sendClaims = (request, response) => response.json(request.claims);

app.use((_, response, next) => {
  response.set('X-Pid', String(process.pid));
  next();
});
for (const [path, options] of Object.entries(ROUTES)) app.get(path, requireToken(mesh, options), sendClaims);
app.get('/optional', requireToken(mesh, { optional: true }), (request, response) => {
  response.json({ sub: request.claims?.sub ?? null });
});
app.get('/stream', requireToken(mesh), sendWatched);
app.get('/events', requireToken(mesh), (_, response) => sendEvents(response));
app.post('/sign-out', express.json({ type: () => true }), ({ body }, response) => signOut(body, response));
app.post('/sign-out/:kind', express.json(), ({ params, body }, response) => signOutCaller(params.kind, body, response));
app.get('/status', (_, response) => response.json(status()));

app.listen(Number(process.env.PORT), '127.0.0.1');

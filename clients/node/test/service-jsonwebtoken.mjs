// A service that signs its own tokens with jsonwebtoken. As a test fixture, it asks for no password.

import { randomUUID } from 'node:crypto';

import { findToken, follow } from 'authmesh';
import { requireToken } from 'authmesh/express';
import express from 'express';
import jwt from 'jsonwebtoken';

const { AUTHMESH_URL, AUTHMESH_CLIENT, AUTHMESH_SECRET, JWT_SECRET } = process.env;
const mesh = follow(AUTHMESH_URL, { client: AUTHMESH_CLIENT, secret: AUTHMESH_SECRET });
const issue = ({ sub, sid }) => ({
  access: jwt.sign({ sub, sid, type: 'access' }, JWT_SECRET, { expiresIn: '15m' }),
  refresh: jwt.sign({ sub, sid, type: 'refresh' }, JWT_SECRET, { expiresIn: '1d' }),
});

/** @param {string | undefined} token */
function decode(token) {
  try {
    return jwt.verify(token, JWT_SECRET);
  } catch (error) {
    throw Object.assign(error, { status: 401 });
  }
}

const app = express().use(express.urlencoded());
app.post('/sign-in', ({ body }, response) => response.json(issue({ sub: body.username, sid: randomUUID() })));
app.post('/refresh', async ({ body }, response) => {
  const tokens = issue(decode(body.refresh));
  await mesh.verifyRefreshToken(body.refresh);
  response.json(tokens);
});
app.use((request, _, next) => {
  decode(findToken(request));
  next();
});
app.use(requireToken(mesh));
app.get('/orders', (_, response) => response.json([]));
for (const [path, signOut] of Object.entries({
  '/sign-out': ({ claims }) => mesh.signOutUser(claims),
  '/sign-out-session': ({ claims }) => mesh.signOutSession(claims),
  '/sign-out-token': ({ body }) => mesh.signOut({ token: body.token }),
})) {
  app.post(path, (request, response) => signOut(request).then(() => response.sendStatus(204)));
}

const server = app.listen(0, '127.0.0.1', () => console.log(`http://127.0.0.1:${server.address().port}`));

// A service with Fastify and jsonwebtoken that calls `check` itself. Its settings are in the environment.

import { createPublicKey } from 'node:crypto';

import { follow } from 'authmesh';
import Fastify from 'fastify';
import jwt from 'jsonwebtoken';

const { URL: url, AUTHMESH_SECRET: secret, ISSUER: issuer, PORT: port } = process.env;
const { keys } = await (await fetch(`${issuer}/jwks`)).json();
const mesh = follow(url, { client: 'orders-api', secret, whenBlind: 'deny' });
const app = Fastify();
app.get('/orders', async (request) => {
  const token = request.headers.authorization.slice('Bearer '.length);
  const { kid } = jwt.decode(token, { complete: true }).header;
  const key = createPublicKey({ format: 'jwk', key: keys.find((one) => one.kid === kid) });
  const claims = jwt.verify(token, key, { issuer, audience: 'orders-api' });
  mesh.check(token, claims);
  return `orders of ${claims.sub}`;
});
await mesh.ready();
await app.listen({ port: Number(port) });

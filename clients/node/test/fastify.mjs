// A service with Fastify and the package's hook. Its settings are in the environment.
import { follow } from 'authmesh';
import { requireToken } from 'authmesh/fastify';
import Fastify from 'fastify';
import { createRemoteJWKSet, jwtVerify } from 'jose';

const { ISSUER, AUTHMESH_SECRET, PORT } = process.env;
const keys = createRemoteJWKSet(new URL(`${ISSUER}/jwks`));
const verify = async (token) => (await jwtVerify(token, keys, { issuer: ISSUER, audience: 'orders-api' })).payload;
const app = Fastify({ logger: true });
const mesh = follow(process.env.URL, { client: 'orders-api', secret: AUTHMESH_SECRET, logger: app.log });

app.addHook('onRequest', requireToken(mesh, { verify }));
app.get('/orders', async (request) => `orders of ${request.claims.sub}`);

await mesh.ready();
await app.listen({ port: Number(PORT), host: '127.0.0.1' });

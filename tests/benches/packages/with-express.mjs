// One Express service with several ways to check a token. The Host header selects one.

import { createHash, createSecretKey } from 'node:crypto';
import { createServer } from 'node:http';
import { createClient } from '@redis/client';
import { follow } from 'authmesh';
import { requireToken } from 'authmesh/express';
import express from 'express';
import { importJWK, jwtVerify } from 'jose';
import jsonwebtoken from 'jsonwebtoken';

const TTL_SECONDS = 3600;

const { AUTHMESH_URL, AUTHMESH_SECRET, ISSUER, JWK, JWT_SECRET, PORT, REDIS_URL } = process.env;
const key = await importJWK(JSON.parse(JWK), 'RS256');
// jsonwebtoken is many times slower with a string, which it tries to parse as a public key on each call.
const secret = createSecretKey(JWT_SECRET, 'utf8');
const localCache = new Map();
const sharedCache = await createClient({ url: REDIS_URL }).connect();

const newMesh = (cacheSize) => follow(AUTHMESH_URL, { client: 'orders-api', secret: AUTHMESH_SECRET, cacheSize });
const tokenOf = (request) => request.headers.authorization.slice('Bearer '.length);
const verify = async (token) => (await jwtVerify(token, key, { issuer: ISSUER, audience: 'orders-api' })).payload;

async function withLibrary(request, _, next) {
  request.claims = await verify(tokenOf(request));
  next();
}

async function withLocalCache(request, _, next) {
  const token = tokenOf(request);
  let entry = localCache.get(token);
  if (!entry || entry.deadline < Date.now()) {
    entry = { claims: await verify(token), deadline: Date.now() + TTL_SECONDS * 1000 };
    localCache.set(token, entry);
  }
  request.claims = entry.claims;
  next();
}

async function withRedis(request, _, next) {
  const token = tokenOf(request);
  const name = createHash('sha256').update(token).digest('hex');
  const cached = await sharedCache.get(name);
  request.claims = cached ? JSON.parse(cached) : await verify(token);
  if (!cached) await sharedCache.setEx(name, TTL_SECONDS, JSON.stringify(request.claims));
  next();
}

function verifyHs256(request) {
  const claims = jsonwebtoken.verify(tokenOf(request), secret, { algorithms: ['HS256'] });
  if (claims.token_type !== 'access') throw new Error('not an access token');
  return claims;
}

function withHs256(request, _, next) {
  request.claims = verifyHs256(request);
  next();
}

async function withDenylist(request, _, next) {
  const claims = verifyHs256(request);
  const [isDenied, cutoff] = await sharedCache.mGet([`denied:token:${claims.jti}`, `denied:user:${claims.sub}`]);
  if (isDenied || (cutoff && claims.iat <= Number(cutoff))) throw new Error('revoked');
  request.claims = claims;
  next();
}

const withRecipe = (mesh) => async (request, _, next) => {
  verifyHs256(request);
  request.claims = await mesh.verify(tokenOf(request));
  next();
};

const newApp = (...middleware) => express().get('/orders', ...middleware, (_, reply) => reply.json({ orders: [] }));

const [hitMesh, missMesh, unusedMesh] = [newMesh(), newMesh(1), newMesh()];
const variants = {
  none: newApp(),
  library: newApp(withLibrary),
  local: newApp(withLocalCache),
  redis: newApp(withRedis),
  hs256: newApp(withHs256),
  denylist: newApp(withDenylist),
  hit: newApp(requireToken(hitMesh)),
  miss: newApp(requireToken(missMesh)),
  'recipe-hit': newApp(withRecipe(hitMesh)),
  'recipe-miss': newApp(withRecipe(missMesh)),
  fill: newApp(requireToken(unusedMesh)),
  heap: newApp((_, response) => {
    globalThis.gc();
    const { heapUsed, external } = process.memoryUsage();
    response.json({ bytes: heapUsed + external, cached: unusedMesh.status().cached });
  }),
};

createServer((request, response) => variants[request.headers.host](request, response)).listen(PORT, '127.0.0.1');

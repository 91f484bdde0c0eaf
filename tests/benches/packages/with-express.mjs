// One Express service with several ways to check a token. The Host header selects one.

import { createHash } from 'node:crypto';
import { createServer } from 'node:http';
import { createClient } from '@redis/client';
import { follow } from 'authmesh';
import { requireToken } from 'authmesh/express';
import express from 'express';
import { importJWK, jwtVerify } from 'jose';

const TTL_SECONDS = 3600;

const { AUTHMESH_URL, AUTHMESH_SECRET, ISSUER, JWK, PORT, REDIS_URL } = process.env;
const key = await importJWK(JSON.parse(JWK), 'RS256');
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

const newApp = (...middleware) => express().get('/orders', ...middleware, (_, reply) => reply.json({ orders: [] }));

const unusedMesh = newMesh();
const variants = {
  none: newApp(),
  library: newApp(withLibrary),
  local: newApp(withLocalCache),
  redis: newApp(withRedis),
  hit: newApp(requireToken(newMesh())),
  miss: newApp(requireToken(newMesh(1))),
  fill: newApp(requireToken(unusedMesh)),
  heap: newApp((_, response) => {
    globalThis.gc();
    const { heapUsed, external } = process.memoryUsage();
    response.json({ bytes: heapUsed + external, cached: unusedMesh.status().cached });
  }),
};

createServer((request, response) => variants[request.headers.host](request, response)).listen(PORT, '127.0.0.1');

// Tests the adapters in the real frameworks: `Vary`, and set-ups that must not leave a route open.

import 'reflect-metadata';

import assert from 'node:assert/strict';
import { it } from 'node:test';

import { Controller, Get, Header, Module, UseFilters, UseGuards, UseInterceptors, UsePipes } from '@nestjs/common';
import { APP_GUARD, NestFactory } from '@nestjs/core';
import { ExpressAdapter } from '@nestjs/platform-express';
import { FastifyAdapter } from '@nestjs/platform-fastify';
import { requireToken as forExpress } from 'authmesh/express';
import { requireToken as forFastify } from 'authmesh/fastify';
import { requireToken as forNest } from 'authmesh/nestjs';
import { FakeMesh } from 'authmesh/testing';
import express from 'express';
import Fastify from 'fastify';

import { serve } from './support.mjs';

const VARY = 'Authorization, Cookie';
const mesh = new FakeMesh();
const signedIn = { cookie: `id=${mesh.issue({ sub: 'ann' })}` };

async function get(url, headers) {
  const response = await fetch(url, { headers });
  await response.text();
  return [response.status, response.headers.get('vary')];
}

async function startNest(t, { decorator, providers = [], onApp, onConsumer }, Adapter = ExpressAdapter) {
  class Orders {
    list() {}
  }
  const route = [Orders.prototype, 'list', Object.getOwnPropertyDescriptor(Orders.prototype, 'list')];
  for (const decorate of [Get(), Header('Vary', 'Origin'), decorator]) decorate?.(...route);
  Controller()(Orders);
  class Shop {
    configure(consumer) {
      onConsumer?.(consumer).forRoutes(Orders);
    }
  }
  Module({ controllers: [Orders], providers })(Shop);
  const app = await NestFactory.create(Shop, new Adapter(), { logger: false, abortOnError: false });
  t.after(() => app.close());
  onApp?.(app);
  await app.listen(0, '127.0.0.1');
  return app.getUrl();
}

const asGuard = (guard) => [
  { decorator: UseGuards(guard) },
  { onApp: (app) => app.useGlobalGuards(guard) },
  { providers: [{ provide: APP_GUARD, useValue: guard }] },
  { providers: [{ provide: APP_GUARD, useFactory: () => guard }] },
];

it('protects a route and adds Vary wherever NestJS takes a guard', async (t) => {
  for (const Adapter of [ExpressAdapter, FastifyAdapter]) {
    for (const setUp of asGuard(forNest(mesh, { cookie: 'id' }))) {
      const url = await startNest(t, setUp, Adapter);
      assert.deepEqual(await get(url), [401, VARY]);
      assert.deepEqual(await get(url, signedIn), [200, `Origin, ${VARY}`]);
    }
  }
});

it('keeps two guards of a NestJS route apart', async (t) => {
  const decorator = UseGuards(forNest(mesh, { cookie: 'id' }), forNest(mesh, { cookie: 'id', scopes: ['a'] }));
  assert.deepEqual(await get(await startNest(t, { decorator }), signedIn), [403, VARY]);
});

it('stops the start of NestJS with the guard in a wrong place', async (t) => {
  const guard = forNest(mesh);
  for (const setUp of [
    { onConsumer: (consumer) => consumer.apply(guard) },
    { onConsumer: (consumer) => consumer.apply(guard).exclude('health') },
    { onApp: (app) => app.useGlobalInterceptors(guard) },
    { decorator: UseInterceptors(guard) },
    { decorator: UseFilters(guard) },
    { decorator: UsePipes(guard) },
  ]) {
    await assert.rejects(startNest(t, setUp), /from authmesh\/nestjs to @UseGuards/);
  }
});

it('stops the start of NestJS with a factory or another adapter as the guard', async (t) => {
  for (const setUp of [forNest, forExpress, forFastify, forExpress(mesh), forFastify(mesh)].flatMap(asGuard)) {
    await assert.rejects(startNest(t, setUp), /authmesh\/nestjs|not a constructor/);
  }
});

it('admits nobody with a factory or another adapter in Express and Fastify', async (t) => {
  for (const wrong of [forExpress, forFastify(mesh), forNest(mesh)]) {
    const app = express().set('env', 'test');
    app.use(wrong, (_, response) => response.end());
    assert.equal((await get(await serve(t, app)))[0], 500);
  }
  for (const onRequest of [forFastify, forExpress(mesh), forNest(mesh)]) {
    const app = Fastify().get('/', { onRequest }, () => '');
    assert.equal((await app.inject('/')).statusCode, 500);
    assert.throws(() => Fastify().get('/', onRequest, () => ''));
  }
});

it('adds Vary to whatever a handler sets, if the token may be in a cookie', async (t) => {
  const guard = forExpress(mesh, { cookie: 'id', optional: true });
  for (const [setHeaders, expected] of [
    [(response) => response, VARY],
    [(response) => response.setHeader('Vary', ['Origin', 'cookie']), 'Origin, cookie, Authorization'],
    [(response) => response.setHeader('Vary', 'Origin').writeHead(200, Object.freeze({})), `Origin, ${VARY}`],
    [(response) => response.writeHead(200, { vary: '*' }), '*'],
    [(response) => response.writeHead(200, 'OK', ['Vary', 'A', 'vary', 'B']), `A, B, ${VARY}`],
    [(response) => response.writeHead(200, undefined, [['Vary', 'A']]), `A, ${VARY}`],
  ]) {
    const url = await serve(t, (request, response) => guard(request, response, () => setHeaders(response).end()));
    for (const headers of [{}, signedIn]) assert.deepEqual(await get(url, headers), [200, expected]);
    assert.deepEqual(await get(url, { cookie: 'id=bad' }), [401, VARY]);
  }
  assert.deepEqual(await get(await serve(t, express().use(forExpress(mesh)))), [401, null]);
});

it('adds Vary in Fastify', async () => {
  const onRequest = forFastify(mesh, { cookie: 'id' });
  const app = Fastify().get('/', { onRequest }, (_, reply) => reply.header('Vary', 'Origin').send());
  assert.equal((await app.inject('/')).headers.vary, VARY);
  assert.equal((await app.inject({ url: '/', headers: signedIn })).headers.vary, `Origin, ${VARY}`);
});

// Compiles and runs the files of the manual's page about NestJS.

import assert from 'node:assert/strict';
import { mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { dirname } from 'node:path';
import { it } from 'node:test';

import { NestFactory } from '@nestjs/core';
import { Test } from '@nestjs/testing';
import { Mesh } from 'authmesh';
import { FakeMesh } from 'authmesh/testing';
import request from 'supertest';

import { compile } from './compile.mjs';
import { issue, NODES } from './support.mjs';

const page = readFileSync(`${process.env.MANUAL}/services/nestjs.md`, 'utf8');
const files = [...page.matchAll(/```ts\n\/\/ (\S+)\n(.*?)```/gs)].map(([, file, code]) => {
  mkdirSync(dirname(file), { recursive: true });
  writeFileSync(file, `import { it } from 'node:test';\n${code}`);
  return file;
});
await compile(...files);
const { AppModule } = await import('./src/app.module.js');
const { providers } = await import('./src/guards.js');

it('signs a user out at a real node, and closes the mesh at shutdown', async (t) => {
  Object.assign(process.env, { AUTHMESH_URL: NODES.join(), AUTHMESH_CLIENT: 'dev' });
  t.after(() => delete process.env.AUTHMESH_URL);
  const app = await (await NestFactory.create(AppModule, { logger: false, abortOnError: false })).init();
  const [mesh, [token]] = [app.get(Mesh), await issue('nest-page')];
  const send = (method, path) => request(app.getHttpServer())[method](path).auth(token, { type: 'bearer' });
  await mesh.ready({ timeout: 60_000 });
  await request(app.getHttpServer()).get('/ready').expect(200);
  await send('get', '/orders').expect(200, { ordersOf: 'nest-page' });
  await send('post', '/refunds').expect(403);
  await send('post', '/sign-out').expect(204);
  await send('get', '/orders').expect(401);
  await app.close();
  await assert.rejects(mesh.verify(token), { reason: 'closed' });
});

it("checks the token once, before the root module's own guard", async (t) => {
  const mesh = new FakeMesh();
  const builder = Test.createTestingModule({ imports: [AppModule], providers })
    .overrideProvider(Mesh)
    .useValue(mesh);
  const app = await (await builder.compile()).createNestApplication().init();
  t.after(() => app.close());
  const refund = () => request(app.getHttpServer()).post('/refunds');
  const [reader, writer] = [true, false].map((read_only) => mesh.issue({ roles: ['support'], read_only }));

  await refund().expect(401);
  await refund().auth(reader, { type: 'bearer' }).expect(403);
  await refund().auth(writer, { type: 'bearer' }).expect(201);
  await request(app.getHttpServer()).get('/ready').expect(200);
  assert.equal(mesh.status().hits + mesh.status().misses, 2);
});

await import('./test/app.e2e-spec.js');

// Tests `AuthmeshModule` with real servers and clients of each transport.

import assert from 'node:assert/strict';
import { once } from 'node:events';
import { writeFileSync } from 'node:fs';
import { resolve } from 'node:path';
import { it } from 'node:test';

import { Metadata } from '@grpc/grpc-js';
import { ApolloDriver } from '@nestjs/apollo';
import { GraphQLModule } from '@nestjs/graphql';
import { MercuriusDriver } from '@nestjs/mercurius';
import { ClientProxyFactory, Transport } from '@nestjs/microservices';
import { ExpressAdapter } from '@nestjs/platform-express';
import { FastifyAdapter } from '@nestjs/platform-fastify';
import { WsAdapter } from '@nestjs/platform-ws';
import { Test } from '@nestjs/testing';
import { Mesh } from 'authmesh';
import { AuthmeshModule, Public, RequireToken, requireToken } from 'authmesh/nestjs';
import { FakeMesh } from 'authmesh/testing';
import { createClient } from 'graphql-ws';
import { firstValueFrom } from 'rxjs';
import { io } from 'socket.io-client';
import { WebSocket } from 'ws';

import { compile } from './compile.mjs';

await compile('handlers.mts');
const handlers = await import('./handlers.mjs');

const PATIENT = { timeout: 120_000 };
const bearer = (token) => (token ? { authorization: `Bearer ${token}` } : {});
const lookups = (mesh) => mesh.status().hits + mesh.status().misses;
const graphql = (options) => GraphQLModule.forRoot({ driver: ApolloDriver, autoSchemaFile: true, ...options });

async function start(
  t,
  { options = {}, auth = [AuthmeshModule.forRoot(options)], imports = [], Adapter = ExpressAdapter, onApp, ...rest },
) {
  const mesh = new FakeMesh();
  const builder = Test.createTestingModule({ imports: [...auth, ...imports], ...rest });
  const module = await builder.overrideProvider(Mesh).useValue(mesh).compile();
  const app = module.createNestApplication(new Adapter(), { logger: false, forceCloseConnections: true });
  t.after(() => app.close());
  await onApp?.(app, mesh);
  await app.listen(0, '127.0.0.1');
  const [ann, root] = [mesh.issue({ sub: 'ann', scope: 'refunds' }), mesh.issue({ sub: 'root', roles: ['admin'] })];
  return { app, mesh, url: await app.getUrl(), ann, root };
}

async function query(url, text, token) {
  const headers = { 'content-type': 'application/json', ...bearer(token) };
  const response = await fetch(`${url}/graphql`, { method: 'POST', headers, body: JSON.stringify({ query: text }) });
  const { data, errors } = await response.json();
  return errors?.[0].message ?? data;
}

for (const Adapter of [ExpressAdapter, FastifyAdapter]) {
  it(`combines the rules of methods, classes and base classes with ${Adapter.name}`, async (t) => {
    const controllers = [handlers.Routes, handlers.PublicRoutes, handlers.StaffRoutes, handlers.AdminRoutes];
    const { mesh, url, ann, root } = await start(t, { Adapter, controllers, options: { guard: { cookie: 'id' } } });
    const both = mesh.issue({ roles: ['admin'], scope: 'refunds', level: '7' });
    const get = (path, token) => fetch(url + path, { headers: token ? { cookie: `id=${token}` } : {} });
    for (const [path, expected] of Object.entries({
      '/me': [401, 401, 200, 200, 200],
      '/open': [200, 200, 200, 200, 200],
      '/optional': [200, 401, 200, 200, 200],
      '/public/me': [200, 200, 200, 200, 200],
      '/public/refund': [401, 401, 200, 403, 200],
      '/staff/me': [200, 200, 200, 200, 200],
      '/staff/added': [401, 401, 200, 200, 200],
      '/staff/overridden': [401, 401, 200, 200, 200],
      '/admin/me': [401, 401, 403, 200, 200],
      '/admin/open': [200, 200, 200, 200, 200],
      '/admin/refund': [401, 401, 403, 403, 200],
    })) {
      const statuses = [undefined, 'bad', ann, root, both].map(async (token) => (await get(path, token)).status);
      assert.deepEqual([path, await Promise.all(statuses)], [path, expected]);
    }
    assert.deepEqual(await (await get('/level', both)).json(), { level: 7 });
    const before = lookups(mesh);
    assert.deepEqual(await (await get('/optional', ann)).json(), { sub: 'ann' });
    assert.equal(lookups(mesh), before + 1);
    mesh.goBlind();
    const { status, headers } = await get('/me', mesh.issue({}));
    assert.deepEqual([status, headers.get('retry-after')], [503, '1']);
  });
}

it('does not start if a handler could be open by accident', async (t) => {
  for (const [setUp, message] of [
    [{ providers: [handlers.UnmarkedGateway] }, /handler: UnmarkedGateway/],
    [{ providers: [handlers.DerivedGateway] }, /handler: DerivedGateway/],
    [{ providers: [handlers.RecoveringGateway] }, /connectionStateRecovery/],
    [{ providers: [handlers.HookGateway] }, /not guard HookGateway.handleConnection/],
    [{ controllers: [handlers.UnmarkedMessages] }, /UnmarkedMessages.ask, UnmarkedMessages.tell/],
    [{ controllers: [handlers.BadRule] }, /rolesAny is undefined/],
    [{ controllers: [handlers.Routes], auth: [] }, /AuthmeshGuard/],
    [{ auth: [AuthmeshModule] }, /forRoot/],
    [{ options: { guard: { optional: true } } }, /optional is not an option/],
    [{ providers: [handlers.Queries, handlers.Fields], imports: [graphql()] }, /not guard Fields.margin/],
    [{ providers: [handlers.Queries, handlers.UnmarkedFields], imports: [graphql()] }, /not guard UnmarkedFields/],
    [{ providers: [handlers.Queries, handlers.References], imports: [graphql()] }, /not guard References.resolve/],
  ]) {
    await assert.rejects(start(t, setUp), message);
  }
  assert.throws(() => Public()(handlers.AdminRoutes), /both/);
  assert.throws(() => RequireToken()({}, 'property'), /a class or a method/);
  assert.throws(() => RequireToken({ roles: ['admin'] }), /not an option/);
});

it('takes its options from a class, and checks them', async () => {
  class Settings {
    createAuthmeshOptions = async () => ({ url: undefined });
  }
  const imports = [AuthmeshModule.forRootAsync({ useClass: Settings })];
  await assert.rejects(Test.createTestingModule({ imports }).compile(), /an address is empty/);
});

it('needs only a mesh in the test of one controller', async (t) => {
  const providers = [{ provide: Mesh, useValue: {} }];
  const { url, root } = await start(t, { auth: [], controllers: [handlers.Routes], providers });
  assert.equal((await fetch(`${url}/refund`, { headers: bearer(root) })).status, 403);
});

for (const [Adapter, settings] of [
  [ExpressAdapter, { driver: ApolloDriver, subscriptions: { 'graphql-ws': true } }],
  [FastifyAdapter, { driver: MercuriusDriver, subscription: true }],
]) {
  it(`guards queries, fields and subscriptions with ${settings.driver.name}`, PATIENT, async (t) => {
    const imports = [graphql({ ...settings, fieldResolverEnhancers: ['guards'] })];
    const providers = [handlers.Queries, handlers.Fields];
    const { mesh, url, ann, root } = await start(t, { Adapter, imports, providers });
    assert.match(await query(url, '{ me }'), /no bearer token/);
    assert.deepEqual(await query(url, '{ me }', ann), { me: 'ann' });
    assert.match(await query(url, '{ me admin }', ann), /required claim/);
    assert.equal((await query(url, '{ orders { id } }')).orders.length, 2);
    assert.match(await query(url, '{ orders { margin } }', ann), /required claim/);
    const before = lookups(mesh);
    assert.equal((await query(url, '{ orders { margin } }', root)).orders[1].margin, 'root');
    assert.equal(lookups(mesh), before + 1);

    const subscribe = (token) => {
      const options = { webSocketImpl: WebSocket, connectionParams: bearer(token), retryAttempts: 0 };
      return createClient({ url: `${url}/graphql`, ...options }).iterate({ query: 'subscription { news }' });
    };
    assert.match(await subscribe().next().then(JSON.stringify, JSON.stringify), /no bearer token/);
    const news = subscribe(ann);
    assert.deepEqual((await news.next()).value, { data: { news: 'ann' } });
    mesh.revokeToken(ann);
    await assert.rejects(news.next(), { code: 1006 });
  });

  it(`judges each request of a shared context by its own token with ${settings.driver.name}`, async (t) => {
    const shared = {};
    for (const context of [{}, () => shared]) {
      const imports = [graphql({ ...settings, context })];
      const { app, url, ann } = await start(t, { Adapter, imports, providers: [handlers.Queries] });
      assert.deepEqual(await query(url, '{ me }', ann), { me: 'ann' });
      assert.match(await query(url, '{ me }'), /no bearer token/);
      // NestJS 12 makes a copy itself, so only this line can fail there.
      assert.notEqual(await app.get('GqlModuleOptions').context(), shared);
    }
  });
}

it('rejects GraphQL without the module', async (t) => {
  const providers = [handlers.Queries, { provide: Mesh, useValue: {} }];
  const onApp = (app, mesh) => app.useGlobalGuards(requireToken(mesh));
  const { url, ann } = await start(t, { auth: [], imports: [graphql()], providers, onApp });
  assert.match(await query(url, '{ me }', ann), /use AuthmeshModule/);
});

async function connectSocketIo(url, path, token) {
  const socket = io(url, { path, auth: { token }, forceNew: true, reconnection: false, transports: ['websocket'] });
  await new Promise((resolve, reject) => socket.on('connect', resolve).on('connect_error', reject));
  const ask = (event) => new Promise((resolve) => socket.on('reply', resolve).on('exception', resolve).emit(event));
  return { ask, closed: once(socket, 'disconnect') };
}

async function connectWs(url, path, token) {
  const socket = new WebSocket(url + path, token ? ['bearer', token] : []);
  await once(socket, 'open');
  const ask = async (event) => {
    socket.send(JSON.stringify({ event }));
    return JSON.parse((await once(socket, 'message'))[0]).data;
  };
  return { ask, closed: once(socket, 'close') };
}

for (const [name, connect, onApp] of [
  ['socket.io', connectSocketIo],
  ['ws', connectWs, (app) => app.useWebSocketAdapter(new WsAdapter(app))],
]) {
  it(`guards the handshake, the messages and the lifetime of ${name}`, PATIENT, async (t) => {
    const providers = [handlers.PrivateGateway, handlers.PublicGateway];
    const options = { guard: { websocketSubprotocol: true } };
    const { mesh, url, ann, root } = await start(t, { providers, onApp, options });
    for (const token of [undefined, 'bad'])
      await assert.rejects(connect(url, '/private', token), /401|missing|invalid/);
    const [user, listener] = [await connect(url, '/private', ann), await connect(url, '/private', ann)];
    const [guest, admin] = [await connect(url, '/public'), await connect(url, '/public', root)];
    assert.deepEqual([await user.ask('me'), await admin.ask('admin')], ['ann', 'admin']);
    assert.deepEqual([(await user.ask('admin')).statusCode, (await guest.ask('admin')).statusCode], [403, 401]);
    for (const token of [ann, root]) mesh.revokeToken(token);
    await Promise.all([user.closed, listener.closed, admin.closed]);
    assert.equal(await guest.ask('me'), 'guest');
  });
}

for (const transport of ['polling', 'websocket']) {
  it(`lets a socket.io client return with its newest token over ${transport}`, PATIENT, async (t) => {
    const { mesh, url, ann, root } = await start(t, { providers: [handlers.PrivateGateway] });
    const options = { path: '/private', forceNew: true, reconnectionDelay: 10, transports: [transport] };
    const socket = io(url, { ...options, auth: { token: ann } });
    t.after(() => socket.close());
    await once(socket, 'connect');

    socket.auth.token = root;
    mesh.revokeToken(ann);
    await once(socket, 'disconnect');
    assert.ok(socket.active, 'the client has given up');
    assert.deepEqual(await once(socket.emit('me'), 'reply'), ['root']);

    mesh.revokeToken(root);
    assert.equal((await once(socket, 'connect_error'))[0].message, 'revoked');
    assert.ok(!socket.active, 'a signed-out client keeps trying');
  });
}

it('does not let socket.io recover the state of a revoked token', PATIENT, async (t) => {
  const { mesh, url, root } = await start(t, { providers: [handlers.PublicRecoveringGateway] });
  const { ask, closed } = await connectSocketIo(url, '/public', root);
  await ask('admin');
  mesh.revokeToken(root);
  assert.equal((await closed)[0], 'io server disconnect');
});

it('admits more than one client to a request-scoped gateway', PATIENT, async (t) => {
  const { url, ann, root } = await start(t, { providers: [handlers.ScopedGateway] });
  for (const [name, token] of Object.entries({ ann, root })) {
    assert.equal(await (await connectSocketIo(url, '/private', token)).ask('me'), name);
  }
  await assert.rejects(connectSocketIo(url, '/private'), /missing/);
});

it('guards a dynamic namespace of socket.io', PATIENT, async (t) => {
  const { mesh, url, ann } = await start(t, { providers: [handlers.TeamGateway] });
  await assert.rejects(connectSocketIo(`${url}/team-1`, '/public', 7), /missing/);
  const { closed } = await connectSocketIo(`${url}/team-2`, '/public', ann);
  mesh.revokeToken(ann);
  await closed;
});

it('guards the messages of a hybrid application, which no global guard sees', PATIENT, async (t) => {
  for (const messageToken of [(data) => data?.token, undefined]) {
    const { app, ann, root } = await start(t, { controllers: [handlers.Messages], options: { messageToken } });
    const service = app.connectMicroservice({ options: { host: '127.0.0.1', port: 0 } });
    await app.startAllMicroservices();
    const client = ClientProxyFactory.create({ options: { host: '127.0.0.1', port: service.unwrap().address().port } });
    const calls = [['open'], ['me'], ['me', ann], ['me', root], ['admin', ann], ['admin', root]].map(
      ([pattern, token]) => firstValueFrom(client.send(pattern, { token })).catch(({ statusCode }) => statusCode),
    );
    const replies = await Promise.all(calls).finally(() => client.close());
    assert.deepEqual(replies, ['open', 401, ...(messageToken ? ['ann', 'root', 403, 'admin'] : Array(4).fill(401))]);
  }
});

it("reads gRPC's metadata, and responds with its codes", PATIENT, async (t) => {
  const proto = 'syntax = "proto3"; package shop; message User { string sub = 1; }';
  writeFileSync('users.proto', `${proto} service Users { rpc Find (User) returns (User); }`);
  const options = { package: 'shop', protoPath: 'users.proto', url: `unix:${resolve('grpc.sock')}` };
  const messageToken = (_, metadata) => metadata.get('authorization')[0];
  const { app, ann } = await start(t, { controllers: [handlers.Messages], options: { messageToken } });
  await app.connectMicroservice({ transport: Transport.GRPC, options }).listen();
  const client = ClientProxyFactory.create({ transport: Transport.GRPC, options });
  t.after(() => client.close());
  const find = (token) => firstValueFrom(client.getService('Users').find({}, Metadata.fromHttp2Headers(bearer(token))));
  assert.deepEqual(await find(ann), { sub: 'ann' });
  await assert.rejects(find(), { code: 16 });
});

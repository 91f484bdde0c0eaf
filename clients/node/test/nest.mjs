// A NestJS service. The middleware verifies tokens, and a guard makes the route sensitive by calling `check` itself.

import 'reflect-metadata';

import { Controller, Get, Module } from '@nestjs/common';
import { NestFactory } from '@nestjs/core';
import { follow } from 'authmesh';
import { requireToken } from 'authmesh/express';
import { createRemoteJWKSet, jwtVerify } from 'jose';

const { URL: url, AUTHMESH_SECRET: secret, ISSUER: issuer, PORT: port } = process.env;
const keys = createRemoteJWKSet(new URL(`${issuer}/jwks`));
const mesh = follow(url, { client: 'orders-api', secret });
const verify = async (token) => (await jwtVerify(token, keys, { issuer, audience: 'orders-api' })).payload;

// JavaScript has no decorators, so they are called as functions.
class Orders {
  list() {
    return 'orders';
  }
}
Get('orders')(Orders.prototype, 'list', Object.getOwnPropertyDescriptor(Orders.prototype, 'list'));
Controller()(Orders);
class App {
  configure(consumer) {
    consumer.apply(requireToken(mesh, { verify })).forRoutes(Orders);
  }
}
Module({ controllers: [Orders] })(App);

const app = await NestFactory.create(App, { logger: false });
app.useGlobalGuards({
  canActivate(context) {
    const request = context.switchToHttp().getRequest();
    mesh.check(request.headers.authorization, request.claims, 'deny');
    return true;
  },
});
await mesh.ready();
await app.listen(Number(port), '127.0.0.1');

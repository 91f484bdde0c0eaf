// The NestJS service for the shared behavior tests.

import 'reflect-metadata';

import type { IncomingMessage, ServerResponse } from 'node:http';
import { Body, Controller, Get, Module, Param, Post, Req, Res, Sse, UseGuards } from '@nestjs/common';
import { type AbstractHttpAdapter, NestFactory } from '@nestjs/core';
import { type AuthenticatedRequest, requireToken } from 'authmesh/nestjs';
import { map, timer } from 'rxjs';

import { mesh, ROUTES, sendWatched, signOut, signOutCaller, status } from './routes.mjs';

@Controller('refunds')
@UseGuards(requireToken(mesh, { scopes: ['refunds'] }))
class RefundsController {
  @Get()
  list(@Req() request: AuthenticatedRequest) {
    return request.claims;
  }
}

function createController(path: keyof typeof ROUTES) {
  @Controller(path)
  class ClaimsController {
    @Get()
    @UseGuards(requireToken(mesh, ROUTES[path] as object))
    get(@Req() request: AuthenticatedRequest) {
      return request.claims;
    }
  }
  return ClaimsController;
}

@Controller()
class AppController {
  @Get('optional')
  @UseGuards(requireToken(mesh, { optional: true }))
  optional(@Req() request: Partial<AuthenticatedRequest>) {
    return { sub: request.claims?.sub ?? null };
  }

  @Get('stream')
  @UseGuards(requireToken(mesh))
  stream(@Req() request: IncomingMessage, @Res() response: { raw?: ServerResponse }) {
    sendWatched(request, response.raw ?? response);
  }

  @Sse('events')
  @UseGuards(requireToken(mesh))
  events() {
    return timer(0, 200).pipe(map(() => ({ comment: 'tick' })));
  }

  @Post('sign-out')
  signOut(@Body() body: object, @Res() reply: object) {
    return signOut(body, reply);
  }

  @Post('sign-out/:kind')
  signOutCaller(@Param('kind') kind: string, @Body() claims: object, @Res() reply: object) {
    return signOutCaller(kind, claims, reply);
  }

  @Get('status')
  status() {
    return status();
  }
}

const PATHS = ['/orders', '/deny', '/fresh', '/role', '/tenant'] as const;

@Module({ controllers: [AppController, RefundsController, ...PATHS.map(createController)] })
class AppModule {}

export async function listen(adapter: AbstractHttpAdapter) {
  const app = await NestFactory.create(AppModule, adapter, { logger: ['error', 'warn'] });
  app.enableCors({ origin: 'https://app.example.com' });
  app.getHttpServer().prependListener('request', (_: IncomingMessage, response: ServerResponse) => {
    response.setHeader('X-Pid', process.pid);
  });
  await app.listen(Number(process.env.PORT), '127.0.0.1');
}

// A service that signs its own tokens with @nestjs/jwt. As a test fixture, it asks for no password.
// The test copies the other controllers from the manual.

import { randomUUID } from 'node:crypto';

import { Body, Controller, HttpCode, Inject, Module, Post, UnauthorizedException } from '@nestjs/common';
import { NestFactory } from '@nestjs/core';
import { JwtModule, JwtService } from '@nestjs/jwt';
import { type Claims, findToken, Mesh } from 'authmesh';
import { AuthmeshModule, Public, TokenClaims } from 'authmesh/nestjs';

import { OrdersController } from './own-tokens/orders.controller.js';
import { RefreshController } from './own-tokens/refresh.controller.js';

@Controller()
class SessionsController {
  constructor(
    @Inject(Mesh) private readonly mesh: Mesh,
    @Inject(JwtService) private readonly jwt: JwtService,
  ) {}

  @Post('sign-in')
  @HttpCode(200)
  @Public()
  signIn(@Body('username') user: string) {
    const claims = { sub: user === 'ann' ? 41 : 42, sid: randomUUID() };
    return {
      access: this.jwt.sign({ ...claims, type: 'access' }, { expiresIn: '15m' }),
      refresh: this.jwt.sign({ ...claims, type: 'refresh' }, { expiresIn: '1d' }),
    };
  }

  @Post('sign-out-session')
  @HttpCode(204)
  async signOutSession(@TokenClaims() claims: Claims) {
    await this.mesh.signOutSession(claims);
  }

  @Post('sign-out-token')
  @HttpCode(204)
  async signOutToken(@Body('token') token: string) {
    await this.mesh.signOut({ token });
  }
}

const { AUTHMESH_URL: url, AUTHMESH_CLIENT: client, AUTHMESH_SECRET: secret, JWT_SECRET } = process.env;

@Module({
  imports: [JwtModule.register({ secret: JWT_SECRET }), AuthmeshModule.forRoot({ url, client, secret })],
  controllers: [SessionsController, OrdersController, RefreshController],
})
class AppModule {}

const app = await NestFactory.create(AppModule, { logger: ['error'] });
// The guard that the service had before authmesh.
app.useGlobalGuards({
  async canActivate(context) {
    if (['signIn', 'refresh'].includes(context.getHandler().name)) return true;
    try {
      return Boolean(await app.get(JwtService).verifyAsync(findToken(context.switchToHttp().getRequest()) ?? ''));
    } catch {
      throw new UnauthorizedException();
    }
  },
});
await app.listen(0, '127.0.0.1');
console.log(await app.getUrl());

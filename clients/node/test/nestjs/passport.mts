// A service with Passport and a filter for all exceptions, before and after the manual's recipe.

import {
  type ArgumentsHost,
  Body,
  Catch,
  Controller,
  Get,
  HttpCode,
  HttpException,
  Inject,
  Module,
  Post,
  Req,
  UnauthorizedException,
  UseGuards,
} from '@nestjs/common';
import { APP_FILTER } from '@nestjs/core';
import { JwtModule, JwtService } from '@nestjs/jwt';
import { AuthGuard, PassportStrategy } from '@nestjs/passport';
import passport from 'passport';
import { ExtractJwt, Strategy } from 'passport-jwt';

import { JwtStrategy } from './passport/jwt.strategy.js';
import { MeshModule } from './passport/mesh.module.js';
import { OrdersController } from './passport/orders.controller.js';
import { RefreshController } from './passport/refresh.controller.js';

const secret = process.env.JWT_SECRET ?? '';

passport.use('api-key', {
  authenticate(request) {
    if (request.headers['x-api-key'] === 'valid') this.success({ id: 'robot' });
    else this.fail();
  },
});

@Catch()
class EnvelopeFilter {
  catch(error: Error, host: ArgumentsHost) {
    const status = error instanceof HttpException ? error.getStatus() : 500;
    host.switchToHttp().getResponse().status(status).json({ failed: error.message });
  }
}

@Controller()
class UsersController {
  @Get('me')
  @UseGuards(AuthGuard('jwt'))
  me(@Req() request: { user: object }) {
    return request.user;
  }

  @Get('either')
  @UseGuards(AuthGuard(['jwt', 'api-key']))
  either(@Req() request: { user: object }) {
    return request.user;
  }

  @Get('open')
  open() {
    return {};
  }
}

class PlainStrategy extends PassportStrategy(Strategy) {
  constructor() {
    super({ jwtFromRequest: ExtractJwt.fromAuthHeaderAsBearerToken(), secretOrKey: secret });
  }

  validate({ sub, type }: { sub: string; type: string }) {
    return type === 'access' ? { id: sub } : null;
  }
}

@Controller()
class PlainRefreshController {
  constructor(@Inject(JwtService) private readonly jwt: JwtService) {}

  @Post('refresh')
  @HttpCode(200)
  async refresh(@Body('refresh') token: string) {
    const { sub, type } = await this.jwt.verifyAsync(token).catch(() => ({}));
    if (type !== 'refresh') throw new UnauthorizedException();
    return { access: this.jwt.sign({ sub, type: 'access' }, { expiresIn: '15m' }) };
  }
}

@Controller()
@UseGuards(AuthGuard('jwt'))
class GuardedOrdersController extends OrdersController {}

const filter = { provide: APP_FILTER, useClass: EnvelopeFilter };

@Module({
  imports: [JwtModule.register({ secret })],
  controllers: [UsersController, PlainRefreshController],
  providers: [filter, PlainStrategy],
})
export class Before {}

@Module({
  imports: [JwtModule.register({ secret }), MeshModule],
  controllers: [UsersController, RefreshController, GuardedOrdersController],
  providers: [filter, JwtStrategy],
})
export class After {}

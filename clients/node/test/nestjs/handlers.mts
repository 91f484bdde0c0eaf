// Handlers of each kind that NestJS has.

import { EventEmitter, on } from 'node:events';
import { Controller, Get, Injectable, ParseIntPipe, Scope } from '@nestjs/common';
import { Field, ObjectType, Query, ResolveField, ResolveReference, Resolver, Subscription } from '@nestjs/graphql';
import { EventPattern, GrpcMethod, MessagePattern } from '@nestjs/microservices';
import { SubscribeMessage, WebSocketGateway } from '@nestjs/websockets';
import { Public, RequireToken, TokenClaims } from 'authmesh/nestjs';

const Admin = () => RequireToken({ rolesAny: ['admin'] });

@Controller()
export class Routes {
  @Get('me')
  me(@TokenClaims('sub') sub: string) {
    return { sub };
  }
  @Get('level')
  level(@TokenClaims('level', ParseIntPipe) level: number) {
    return { level };
  }
  @Get('open')
  @Public()
  open() {}
  @Get('optional')
  @RequireToken({ optional: true })
  optional(@TokenClaims('sub') sub?: string) {
    return { sub };
  }
  @Get('refund')
  @RequireToken({ scopes: ['refunds'] })
  refund() {}
}

@Controller('public')
@Public()
export class PublicRoutes extends Routes {}

@Controller('staff')
export class StaffRoutes extends PublicRoutes {
  @Get('added')
  added() {}
  @Get('overridden')
  open() {}
}

@Controller('admin')
@Admin()
export class AdminRoutes extends PublicRoutes {}

@Controller()
export class BadRule {
  @Get()
  @RequireToken({ rolesAny: undefined })
  get() {}
}

@ObjectType()
class Order {
  @Field()
  id: string = '1';
}

@Resolver()
export class Queries {
  @Query(() => String)
  me(@TokenClaims('sub') sub: string) {
    return sub;
  }
  @Query(() => String)
  @Admin()
  admin() {
    return 'admin';
  }
  @Query(() => [Order])
  @Public()
  orders() {
    return [new Order(), new Order()];
  }
  @Subscription(() => String)
  async *news(@TokenClaims('sub') sub: string) {
    yield { news: sub };
    yield* on(new EventEmitter(), 'never');
  }
}

@Resolver(() => Order)
export class Fields {
  @ResolveField(() => String)
  @Admin()
  margin(@TokenClaims('sub') sub: string) {
    return sub;
  }
}

@Resolver(() => Order)
export class UnmarkedFields {
  @ResolveField(() => String)
  cost() {}
}

@Resolver(() => Order)
export class References {
  @ResolveReference()
  resolve() {}
}

@WebSocketGateway()
export class UnmarkedGateway {
  @SubscribeMessage('me')
  me(@TokenClaims('sub') sub?: string) {
    return { event: 'reply', data: sub ?? 'guest' };
  }
  @SubscribeMessage('admin')
  @Admin()
  admin() {
    return { event: 'reply', data: 'admin' };
  }
}

@WebSocketGateway({ path: '/private' })
@RequireToken()
export class PrivateGateway extends UnmarkedGateway {}

@Public()
@WebSocketGateway({ path: '/public' })
export class PublicGateway extends UnmarkedGateway {}

@WebSocketGateway({ path: '/public', namespace: /^\/team-\d$/ })
export class TeamGateway extends PrivateGateway {}

@Injectable({ scope: Scope.REQUEST })
export class ScopedGateway extends PrivateGateway {
  handleConnection() {}
}

export class DerivedGateway extends PublicGateway {}

@Public()
@WebSocketGateway({ path: '/public', connectionStateRecovery: {} })
export class PublicRecoveringGateway extends UnmarkedGateway {}

export class HookGateway extends PublicGateway {
  @Admin()
  handleConnection() {}
}

@WebSocketGateway({ connectionStateRecovery: {} })
export class RecoveringGateway extends PrivateGateway {}

@Controller()
@RequireToken()
export class Messages {
  @MessagePattern('me')
  me(@TokenClaims('sub') sub: string) {
    return sub;
  }
  @MessagePattern('admin')
  @Admin()
  admin() {
    return 'admin';
  }
  @MessagePattern('open')
  @Public()
  open() {
    return 'open';
  }
  @GrpcMethod('Users')
  find(@TokenClaims('sub') sub: string) {
    return { sub };
  }
}

@Controller()
export class UnmarkedMessages {
  @MessagePattern('ask')
  ask() {}
  @EventPattern('tell')
  tell(_data: unknown) {}
}

import { FastifyAdapter } from '@nestjs/platform-fastify';

import { importTypeScript } from './typescript.mjs';

const { listen } = await importTypeScript('nest-app.mts');
await listen(new FastifyAdapter());

import { ExpressAdapter } from '@nestjs/platform-express';

import { importTypeScript } from './typescript.mjs';

const { listen } = await importTypeScript('nest-app.mts');
await listen(new ExpressAdapter());

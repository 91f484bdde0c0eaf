import { mesh, status } from './routes.mjs';
import { importTypeScript } from './typescript.mjs';

const { createApp } = await importTypeScript('mcp.mts');
const app = createApp(mesh);
app.get('/status', (_, response) => response.json(status()));
app.listen(Number(process.env.PORT), '127.0.0.1');

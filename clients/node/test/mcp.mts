// An MCP server that follows the manual's recipe.

import { once } from 'node:events';
import { toNodeHandler } from '@modelcontextprotocol/node';
import { createMcpHandler, McpServer } from '@modelcontextprotocol/server';
import { findToken, type Mesh } from 'authmesh';
import { requireToken } from 'authmesh/express';
import express from 'express';

function createServer() {
  const server = new McpServer({ name: 'orders', version: '1.0.0' });
  server.registerTool('whoami', {}, (context) => {
    return { content: [{ type: 'text', text: String(context.http?.authInfo?.extra?.sub) }] };
  });
  // Its event stream stays open until the connection ends.
  server.registerTool('wait', {}, async ({ mcpReq }) => {
    const progressToken = mcpReq._meta?.progressToken ?? 0;
    await mcpReq.notify({ method: 'notifications/progress', params: { progressToken, progress: 0 } });
    await once(mcpReq.signal, 'abort');
    return { content: [] };
  });
  return server;
}

export function createApp(mesh: Mesh) {
  const app = express();
  const resourceMetadata = new URL('https://api.example.com/.well-known/oauth-protected-resource/mcp');
  app.get(resourceMetadata.pathname, (_, response) => {
    response.json({ resource: 'https://api.example.com/mcp', authorization_servers: ['https://login.example.com'] });
  });
  const handle = toNodeHandler(createMcpHandler(createServer));
  app.all('/mcp', requireToken(mesh, { resourceMetadata }), (request, response) => {
    const { client_id: clientId = '', scope } = request.claims;
    const auth = { token: findToken(request) ?? '', clientId, scopes: scope?.split(' ') ?? [], extra: request.claims };
    return handle(Object.assign(request, { auth }), response, request.body);
  });
  return app;
}

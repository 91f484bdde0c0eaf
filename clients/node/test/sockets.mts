// The manual's recipes for WebSockets and socket.io.

import type { Server } from 'node:http';
import { findToken, type Mesh, Refused } from 'authmesh';
import type { Server as SocketIo } from 'socket.io';
import type { WebSocketServer } from 'ws';

export function protectWebSockets(mesh: Mesh, server: Server, wss: WebSocketServer) {
  server.on('upgrade', async (request, socket, head) => {
    socket.on('error', () => socket.destroy());
    try {
      const token = findToken(request, { websocketSubprotocol: true }) ?? '';
      const claims = await mesh.verify(token);
      wss.handleUpgrade(request, socket, head, (ws) => {
        const closed = new AbortController();
        ws.on('close', () => closed.abort());
        mesh.watch(token, { signal: closed.signal }).addEventListener('abort', () => ws.terminate());
        wss.emit('connection', ws, request, claims);
      });
    } catch (error) {
      socket.end(`HTTP/1.1 ${error instanceof Refused ? error.status : 500} Refused\r\n\r\n`, () => socket.destroy());
    }
  });
}

export function protectSocketIo(mesh: Mesh, io: SocketIo) {
  io.use(async (socket, next) => {
    try {
      socket.data.claims = await mesh.verify(socket.handshake.auth.token);
      next();
    } catch (error) {
      next(new Error(error instanceof Refused ? error.reason : 'invalid'));
    }
  });
  io.on('connection', (socket) => {
    const closed = new AbortController();
    socket.on('disconnect', () => closed.abort());
    const signal = mesh.watch(socket.handshake.auth.token, { signal: closed.signal });
    signal.addEventListener('abort', () => socket.conn.close(true));
  });
}

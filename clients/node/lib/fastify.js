'use strict';

const { createGuard } = require('./adapters/guard.js');

/** @type {import('./adapters/guard.js').Framework<import('../types/fastify.js').Reply>} */
const FASTIFY = {
  rawResponse: (reply) => reply?.raw,
  reject(reply, { status, headers, body }) {
    reply.code(status);
    reply.headers({ ...headers, 'Content-Type': 'application/json' });
    reply.send(JSON.stringify(body));
  },
};

/** @type {typeof import('../types/fastify.js').requireToken} */
const requireToken = (mesh, options) => createGuard(FASTIFY, mesh, options);

module.exports = { requireToken };

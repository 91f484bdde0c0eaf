'use strict';

const { createGuard } = require('./adapters/guard.js');
const { rejectMisuse } = require('./adapters/misuse.js');

/** @type {import('./adapters/guard.js').SendRejection<import('../types/fastify.js').Reply>} */
const sendRejection = (reply, { status, headers, body }) => {
  reply.code(status);
  reply.headers({ ...headers, 'Content-Type': 'application/json' });
  reply.send(JSON.stringify(body));
};

/** @type {typeof import('../types/fastify.js').requireToken} */
const requireToken = rejectMisuse((mesh, options) => createGuard(sendRejection, mesh, options));

module.exports = { requireToken };

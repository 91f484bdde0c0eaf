'use strict';

const { createGuard } = require('./guard.js');

/** @type {typeof import('../types/fastify.js').requireToken} */
const requireToken = (mesh, options) =>
  createGuard(mesh, options, (reply, { status, headers, body }) => {
    reply.code(status);
    reply.headers(headers);
    reply.send(body);
  });

module.exports = { requireToken };

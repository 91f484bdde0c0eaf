'use strict';

const { createGuard } = require('./guard.js');

/** @type {typeof import('../types/express.js').requireToken} */
const requireToken = (mesh, options) =>
  createGuard(mesh, options, (response, { status, headers, body }) => {
    response.writeHead(status, headers);
    response.end(body);
  });

module.exports = { requireToken };

'use strict';

const { createGuard } = require('./adapters/guard.js');

/** @type {import('./adapters/guard.js').Framework<Parameters<import('../types/express.js').Middleware>[1]>} */
const EXPRESS = {
  rawResponse: (response) => response,
  reject(response, { status, headers, body }) {
    response.writeHead(status, { ...headers, 'Content-Type': 'application/json' });
    response.end(JSON.stringify(body));
  },
};

/** @type {typeof import('../types/express.js').requireToken} */
const requireToken = (mesh, options) => createGuard(EXPRESS, mesh, options);

module.exports = { requireToken };

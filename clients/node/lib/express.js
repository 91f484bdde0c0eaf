'use strict';

const { createGuard } = require('./adapters/guard.js');
const { rejectMisuse } = require('./adapters/misuse.js');

/** @type {import('./adapters/guard.js').SendRejection<Parameters<import('../types/express.js').Middleware>[1]>} */
const sendRejection = (response, { status, headers, body }) => {
  response.writeHead(status, { ...headers, 'Content-Type': 'application/json' });
  response.end(JSON.stringify(body));
};

/** @type {typeof import('../types/express.js').requireToken} */
const requireToken = rejectMisuse((mesh, options) => createGuard(sendRejection, mesh, options));

module.exports = { requireToken };

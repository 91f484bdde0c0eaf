'use strict';

const { createGuard } = require('./guard.js');

/** @type {typeof import('../types/express.js').requireToken} */
const requireToken = (mesh, options) => {
  const guard = createGuard(mesh, options);
  // Not an async function, because Express 4 ignores a rejected promise, and Node.js then ends the process.
  return (request, response, next) => {
    guard(request.headers.authorization)
      .then((outcome) => {
        if ('claims' in outcome) {
          request.claims = outcome.claims;
          next();
        } else {
          response.writeHead(outcome.rejection.status, outcome.rejection.headers);
          response.end(outcome.rejection.body);
        }
      })
      .catch(next);
  };
};

module.exports = { requireToken };

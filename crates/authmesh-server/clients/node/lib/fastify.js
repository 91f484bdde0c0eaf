'use strict';

const { createGuard } = require('./guard.js');

/** @type {typeof import('../types/fastify.js').requireToken} */
const requireToken = (mesh, options) => {
  const guard = createGuard(mesh, options);
  // Not an async hook: this way, the handler runs only after `done`, however long a rejection takes to send.
  return (request, reply, done) => {
    guard(request.headers.authorization)
      .then((outcome) => {
        if ('claims' in outcome) {
          request.claims = outcome.claims;
          done();
        } else {
          reply.code(outcome.rejection.status);
          reply.headers(outcome.rejection.headers);
          reply.send(outcome.rejection.body);
        }
      })
      .catch(done);
  };
};

module.exports = { requireToken };

'use strict';

const { createGuard } = require('./guard.js');

/** @type {typeof import('../types/fastify.js').requireToken} */
const requireToken = (mesh, options) => {
  const guard = createGuard(mesh, options);
  // Not an async hook, after which Fastify could run the handler while a rejection is still being sent.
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

'use strict';

// An ES module that a bundler has built has no `require`. `process.getBuiltinModule` needs Node.js 20.16.
//
// A second build of the package as an ES module would need a build step, and a process could then load both builds.

module.exports = {
  crypto: process.getBuiltinModule?.('node:crypto') ?? require('node:crypto'),
  http: process.getBuiltinModule?.('node:http') ?? require('node:http'),
  https: process.getBuiltinModule?.('node:https') ?? require('node:https'),
  net: process.getBuiltinModule?.('node:net') ?? require('node:net'),
  util: process.getBuiltinModule?.('node:util') ?? require('node:util'),
  sleep: (process.getBuiltinModule?.('node:timers/promises') ?? require('node:timers/promises')).setTimeout,
  // The global of this name is a getter, which would be a measurable part of a hit.
  performance: (process.getBuiltinModule?.('node:perf_hooks') ?? require('node:perf_hooks')).performance,
};

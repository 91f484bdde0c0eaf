'use strict';

const { findToken } = require('./adapters/tokens.js');
const { Refused, SetupError, SignOutError } = require('./errors.js');
const { Mesh } = require('./mesh.js');

/** @type {typeof import('../types/index.js').follow} */
const follow = (addresses, options) => new Mesh(addresses, options);

module.exports = { Mesh, Refused, SetupError, SignOutError, findToken, follow };

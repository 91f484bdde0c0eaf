'use strict';

const { crypto } = require('./builtins.js');

/**
 * The SHA-256 of a token, as a key for a `Map`. The faster `crypto.hash` needs Node.js 20.12.
 * @type {(token: string) => string}
 */
const digestOf = crypto.hash
  ? (token) => crypto.hash('sha256', token, 'binary')
  : (token) => crypto.createHash('sha256').update(token).digest('binary');

module.exports = { digestOf };

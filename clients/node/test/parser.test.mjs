// Compares the package's parser of HTTP responses with that of `node:http`, on random responses.

import assert from 'node:assert/strict';
import http from 'node:http';
import { Duplex } from 'node:stream';
import { it } from 'node:test';

import { createRandom } from './scripted.mjs';

const { ResponseParser } = await import(new URL('calls/parser.js', import.meta.resolve('authmesh')));

const SEED = process.env.PROPTEST_RNG_SEED ?? '1';
const CASES = 500;
const random = createRandom(Number(BigInt.asUintN(32, BigInt(SEED))));
const pick = (...choices) => choices[random(choices.length)];
const some = (limit, create) => Array.from({ length: random(limit + 1) }, create);
const header = (name, value) =>
  `${pick(name, name.toLowerCase(), name.toUpperCase())}:${pick('', ' ', '\t ')}${value}${pick('', ' ')}\r\n`;
const decoy = () =>
  header(
    pick('X-Content-Length', 'X-Connection', 'X-Transfer-Encoding'),
    pick('', '1', 'close', 'chunked', 'content-length: 1'),
  );

function split(bytes) {
  if (!bytes) return [];
  const length = 1 + random(pick(2, 40, 400));
  return [bytes.slice(0, length), ...split(bytes.slice(length))];
}

function toChunks(body) {
  const size = ({ length }) =>
    pick('', '00') + length.toString(16)[pick('toLowerCase', 'toUpperCase')]() + pick('', ';a=b');
  const chunks = split(body).map((chunk) => `${size(chunk)}\r\n${chunk}\r\n`);
  return `${chunks.join('')}${size('')}\r\n${some(2, decoy).join('')}\r\n`;
}

/** A response that is valid, unless the headers of `createExtra` contradict it. */
function generate(createExtra = () => '') {
  const text = some(12, () => pick('{"active":true}', 'ä', '🔑', '\r\n', '0\r\n\r\n', 'HTTP/1.1 200 OK')).join('');
  const bytes = Buffer.from(text).toString('latin1');
  const [framing, body] = pick(
    [header('Content-Length', pick('', '0') + bytes.length), bytes],
    [header('Transfer-Encoding', pick('chunked', 'Chunked', 'gzip, chunked')), toChunks(bytes)],
    ['', bytes],
  );
  const headers = some(3, decoy);
  for (const line of [framing, createExtra(), pick('', header('Connection', pick('Close', 'a, close', 'a')))]) {
    headers.splice(random(headers.length + 1), 0, line);
  }
  const status = pick(200, 200, 202, 204, 304, 401, 503);
  const interim = some(2, () => `HTTP/1.1 ${pick(100, 103)} Wait\r\n${decoy()}\r\n`).join('');
  const head = `HTTP/1.${pick(0, 1, 1)} ${status}${pick('', ' ', ' OK')}\r\n${headers.join('')}\r\n`;
  return interim + head + (status === 204 || status === 304 ? '' : body);
}

/** Both parsers get the end of the connection after the bytes, and return `undefined` for an error. */
function parseOurs(bytes) {
  const parser = new ResponseParser();
  try {
    if (!split(bytes).some((part) => parser.push(part)) && !parser.endsWithConnection) return undefined;
  } catch (error) {
    assert.match(error.message, /not HTTP/);
    return undefined;
  }
  return { status: parser.status, text: parser.text, isReusable: parser.isReusable };
}

function parseTheirs(bytes) {
  const socket = new Duplex({ read() {}, write: (_chunk, _encoding, done) => done() });
  socket.push(bytes, 'latin1');
  socket.push(null);
  const request = http.get({ createConnection: () => socket, headers: { connection: 'keep-alive' } });
  const chunks = [];
  request.on('error', () => {});
  request.on('response', (response) => response.on('data', (chunk) => chunks.push(chunk)));
  return new Promise((resolve) => {
    request.on('close', () => {
      const { res, shouldKeepAlive: isReusable } = request;
      setImmediate(() =>
        resolve(
          res?.complete ? { status: res.statusCode, text: String(Buffer.concat(chunks)), isReusable } : undefined,
        ),
      );
    });
  });
}

/** A stricter parser rejects more, and drops a connection with surplus bytes. */
async function compare(create, { mayBeStricter = false } = {}) {
  for (let n = 0; n < CASES; n++) {
    const bytes = create();
    const ours = parseOurs(bytes);
    if (mayBeStricter && !ours) continue;
    const theirs = await parseTheirs(bytes);
    if (mayBeStricter && theirs) theirs.isReusable &&= ours.isReusable;
    assert.deepEqual(ours, theirs, JSON.stringify({ bytes, ours, theirs }));
  }
}

it(`agrees on valid responses, however they are split (seed ${SEED})`, () => compare(generate));

it(`agrees on responses that are cut off (seed ${SEED})`, () =>
  compare(() => generate().slice(0, -1 - random(pick(5, 200)))));

it(`never guesses where a doubtful response ends (seed ${SEED})`, () => {
  const createExtra = () =>
    pick(
      header('Content-Length', pick('1', '-1', '+1', '1, 1', '0x1', '')),
      header('Transfer-Encoding', pick('chunked', 'chunked, gzip', 'unchunked', 'identity')),
      pick('Content-Length : 1\r\n', 'A: b\nContent-Length: 1\r\n', ' Content-Length: 1\r\n'),
    );
  return compare(() => generate(createExtra), { mayBeStricter: true });
});

it('rejects other protocols, bad chunks and endless headers', () => {
  const chunked = 'HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n';
  for (const bytes of [
    'SSH-2.0\r\n\r\n',
    `${chunked}-1\r\n`,
    `${chunked}1;a\nb\r\n`,
    `${chunked}1\r\nab\r\n`,
    'x'.repeat(70_000),
  ]) {
    assert.throws(() => new ResponseParser().push(bytes), /not HTTP/);
  }
});

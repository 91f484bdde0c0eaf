'use strict';

const MAX_BODY_BYTES = 4 << 20;
/** For the headers, and for each line between chunks. */
const MAX_HEAD_BYTES = 64 << 10;
const HEAD = /^HTTP\/1\.([01]) ([1-9]\d\d)(?: .*)?(?:\r\n[^\s:]+:.*)*$/;
const FRAMING = /\n(?:content-length|transfer-encoding):.*/gi;
const CONTENT_LENGTH = /^\ncontent-length:[ \t]*(\d+)[ \t]*$/i;
const CHUNKED = /^\ntransfer-encoding:(?:.*,)?[ \t]*chunked[ \t]*$/i;
const CLOSE = /\r\nconnection:[^\r]*close/i;
const CHUNK_SIZE = /^[\da-f]+[ \t]*(?:;.*)?$/i;
const NOT_HTTP = 'the response is not HTTP';

/** Parses one HTTP/1.1 response (RFC 9112). Its input is a string with one character for each byte. */
class ResponseParser {
  status = 0;
  /** Whether the connection can carry another request. */
  isReusable = false;
  /** @type {'head' | 'body' | 'until close' | 'size' | 'chunk' | 'chunk end' | 'trailer' | 'done'} */
  #phase = 'head';
  #input = '';
  #body = '';
  /** The number of bytes that the body or the chunk still lacks. */
  #missing = 0;

  /**
   * Returns whether the response is complete. Throws if it is malformed.
   * @param {string} bytes
   */
  push(bytes) {
    this.#input += bytes;
    while (this.#phase !== 'done') {
      if (!this.#advance()) return false;
    }
    // Surplus bytes would pass for the response to the next token.
    if (this.#input) this.isReusable = false;
    return true;
  }

  get endsWithConnection() {
    return this.#phase === 'until close';
  }

  get text() {
    const isAscii = Buffer.byteLength(this.#body) === this.#body.length;
    return isAscii ? this.#body : Buffer.from(this.#body, 'latin1').toString();
  }

  /** Returns whether the input was enough for the current phase. */
  #advance() {
    const phase = this.#phase;
    if (phase === 'body' || phase === 'chunk' || phase === 'until close') return this.#readData();

    const line = this.#takeUntil(phase === 'head' ? '\r\n\r\n' : '\r\n');
    if (line === undefined) return false;

    if (phase === 'head') {
      this.#readHead(line);
    } else if (phase === 'size' && CHUNK_SIZE.test(line)) {
      this.#missing = Number.parseInt(line, 16);
      this.#phase = this.#missing > 0 ? 'chunk' : 'trailer';
    } else if (phase === 'chunk end' && !line) {
      this.#phase = 'size';
    } else if (phase === 'trailer') {
      if (!line) this.#phase = 'done';
    } else {
      throw new Error(NOT_HTTP);
    }
    return true;
  }

  /** @param {string} head */
  #readHead(head) {
    const statusLine = HEAD.exec(head);
    if (!statusLine) throw new Error(NOT_HTTP);
    this.status = Number(statusLine[2]);
    if (this.status < 200) return;
    // After a wrong guess at the length, the rest of this response could pass for the response to the next token.
    const framing = head.match(FRAMING)?.join('') ?? '';
    const length = CONTENT_LENGTH.exec(framing)?.[1];
    const isChunked = !length && CHUNKED.test(framing);
    if (framing && !length && !isChunked) throw new Error(NOT_HTTP);
    this.#missing = Number(length ?? Infinity);
    if (this.status === 204 || this.status === 304) this.#phase = 'done';
    else if (isChunked) this.#phase = 'size';
    else this.#phase = this.#missing === Infinity ? 'until close' : 'body';
    this.isReusable = statusLine[1] === '1' && !CLOSE.test(head) && !this.endsWithConnection;
  }

  #readData() {
    const data = this.#input.slice(0, this.#missing);
    this.#input = this.#input.slice(data.length);
    this.#body += data;
    this.#missing -= data.length;
    if (this.#body.length > MAX_BODY_BYTES) throw new Error('the response is longer than 4 MiB');
    if (this.#missing > 0) return false;
    this.#phase = this.#phase === 'chunk' ? 'chunk end' : 'done';
    return true;
  }

  /** @param {string} delimiter */
  #takeUntil(delimiter) {
    const input = this.#input;
    const end = input.indexOf(delimiter);
    if (end < 0 && input.length > MAX_HEAD_BYTES) throw new Error(NOT_HTTP);
    if (end < 0) return undefined;
    this.#input = input.slice(end + delimiter.length);
    return input.slice(0, end);
  }
}

module.exports = { ResponseParser };

'use strict';

const { Table } = require('./table.js');

/** @import { Mark } from './table.js' */

/** Dropping the oldest marks is safe enough, because nodes reject their tokens too. */
const MAX_MARKS = 1000;
/** Only the stream says how to name the tokens of an issuer. Until then, the standard claims must do. */
const ANY_ISSUER = /** @type {[string, [], boolean]} */ (['.*', [], true]);

/** The revocations of this process's own sign-outs, until the stream has delivered the table that they belong to. */
class EarlyMarks {
  #table;

  /**
   * @param {string} key
   * @param {Mark[]} marks
   * @param {EarlyMarks} [earlier]
   */
  constructor(key, marks, earlier) {
    this.key = key;
    /** @type {Mark[]} */
    this.marks = [...(earlier?.key === key ? earlier.marks : []), ...marks].slice(-MAX_MARKS);
    this.#table = new Table(key);
    this.#table.apply({ issuers: [ANY_ISSUER], marks: this.marks });
  }

  /** The marks that have not expired. */
  get table() {
    this.#table.apply({ past: Math.floor(Date.now() / 1000) });
    return this.#table;
  }
}

module.exports = { EarlyMarks };

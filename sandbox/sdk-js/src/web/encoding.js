// `TextEncoder` and `TextDecoder` (Encoding Standard), for UTF-8 only.

import { concat, decode, encode, viewOf } from '../text.js';

export class TextEncoder {
  encoding = 'utf-8';

  encode(text = '') {
    return encode(String(text));
  }

  /** @param {string} text @param {Uint8Array} target */
  encodeInto(text, target) {
    const bytes = encode(text.slice(0, target.length + 1)).subarray(0, target.length);
    const written = bytes.length - incompleteBytes(bytes);
    target.set(bytes.subarray(0, written));
    return { read: decode(bytes.subarray(0, written)).length, written };
  }
}

export class TextDecoder {
  encoding = 'utf-8';
  /** The start of a character whose other bytes are in the next chunk. @type {Uint8Array} */
  #rest = new Uint8Array();
  #isAtStart = true;

  /** @param {string} [label] @param {{ fatal?: boolean, ignoreBOM?: boolean }} [options] */
  constructor(label = 'utf-8', { fatal = false, ignoreBOM = false } = {}) {
    if (!/^utf-?8$/i.test(label)) throw new RangeError(`unknown encoding \`${label}\`; expected utf-8`);
    this.fatal = fatal;
    this.ignoreBOM = ignoreBOM;
  }

  /** @param {ArrayBuffer | ArrayBufferView} [chunk] @param {{ stream?: boolean }} [options] */
  decode(chunk = new Uint8Array(), { stream = false } = {}) {
    const bytes = this.#rest.length > 0 ? concat([this.#rest, viewOf(chunk)]) : viewOf(chunk);
    const end = bytes.length - (stream ? incompleteBytes(bytes) : 0);
    this.#rest = bytes.slice(end);
    const text = decode(bytes.subarray(0, end));
    if (this.fatal && text.includes('\ufffd') && encode(text).some((byte, at) => byte !== bytes[at])) {
      throw new TypeError('the bytes are not valid UTF-8');
    }
    const hasMark = this.#isAtStart && !this.ignoreBOM && text.startsWith('\ufeff');
    this.#isAtStart = !stream || (this.#isAtStart && end === 0);
    return hasMark ? text.slice(1) : text;
  }
}

/** The number of bytes at the end that begin a character without completing it. @param {Uint8Array} bytes */
function incompleteBytes(bytes) {
  for (let count = 1; count <= 3 && count <= bytes.length; count++) {
    const byte = bytes[bytes.length - count];
    if (byte < 0x80) return 0;
    if (byte >= 0xc0) return count < (byte >= 0xf0 ? 4 : byte >= 0xe0 ? 3 : 2) ? count : 0;
  }
  return 0;
}

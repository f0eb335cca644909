// `Blob` and `File` (File API), and `FormData` with its encoding (RFC 7578).

import { concat, decode, encode, viewOf } from '../text.js';

/** The bytes of each blob, which never change. @type {WeakMap<object, Uint8Array>} */
const contents = new WeakMap();

/** Does not copy the bytes of a blob or a buffer. @param {unknown} part */
export function bytesOf(part) {
  if (part instanceof ArrayBuffer || ArrayBuffer.isView(part)) return viewOf(part);
  return contents.get(/** @type {object} */ (part)) ?? encode(String(part));
}

/** @param {Uint8Array} bytes @returns {ReadableStream<Uint8Array>} */
export function streamOf(bytes) {
  return new ReadableStream({
    start(stream) {
      if (bytes.length > 0) stream.enqueue(bytes);
      stream.close();
    },
  });
}

export class Blob {
  /** @param {Iterable<unknown>} [parts] @param {{ type?: string }} [options] */
  constructor(parts = [], { type = '' } = {}) {
    contents.set(this, concat(Array.from(parts, bytesOf)));
    this.type = /^[ -~]*$/.test(type) ? String(type).toLowerCase() : '';
  }

  get size() {
    return bytesOf(this).length;
  }

  /** @param {number} [start] @param {number} [end] @param {string} [type] */
  slice(start, end, type) {
    return new Blob([bytesOf(this).subarray(start, end)], { type });
  }

  async bytes() {
    return bytesOf(this).slice();
  }

  async arrayBuffer() {
    return bytesOf(this).slice().buffer;
  }

  async text() {
    return decode(bytesOf(this)).replace(/^\ufeff/, '');
  }

  stream() {
    return streamOf(bytesOf(this).slice());
  }

  /** @returns {string} */
  get [Symbol.toStringTag]() {
    return this instanceof File ? 'File' : 'Blob';
  }
}

export class File extends Blob {
  /** @param {Iterable<unknown>} parts @param {string} name @param {{ type?: string, lastModified?: number }} [options] */
  constructor(parts, name, options = {}) {
    super(parts, options);
    this.name = String(name);
    this.lastModified = options.lastModified ?? Date.now();
  }
}

/** @param {string} name @param {unknown} value @param {string} [filename] @returns {[string, string | File]} */
function entryOf(name, value, filename) {
  if (!(value instanceof Blob)) return [String(name), String(value)];
  const isKept = value instanceof File && filename === undefined;
  return [String(name), isKept ? value : new File([value], filename ?? 'blob', { type: value.type })];
}

export class FormData {
  /** @type {[string, string | File][]} */
  #entries = [];

  /** @param {Parameters<typeof entryOf>} entry */
  append(...entry) {
    this.#entries.push(entryOf(...entry));
  }

  /** @param {Parameters<typeof entryOf>} entry */
  set(...entry) {
    const index = this.#entries.findIndex(([name]) => name === entry[0]);
    this.delete(entry[0]);
    this.#entries.splice(index < 0 ? this.#entries.length : index, 0, entryOf(...entry));
  }

  /** @param {string} name */
  get(name) {
    return this.getAll(name).at(0) ?? null;
  }

  /** @param {string} name */
  getAll(name) {
    return this.#entries.filter(([found]) => found === name).map(([, value]) => value);
  }

  /** @param {string} name */
  has(name) {
    return this.getAll(name).length > 0;
  }

  /** @param {string} name */
  delete(name) {
    this.#entries = this.#entries.filter(([found]) => found !== name);
  }

  /** @param {(value: string | File, name: string, form: FormData) => void} visit @param {unknown} [self] */
  forEach(visit, self) {
    for (const [name, value] of this) visit.call(self, value, name, this);
  }

  entries() {
    return this.#entries.values();
  }

  keys() {
    return this.#entries.map(([name]) => name).values();
  }

  values() {
    return this.#entries.map(([, value]) => value).values();
  }

  [Symbol.iterator]() {
    return this.entries();
  }

  get [Symbol.toStringTag]() {
    return 'FormData';
  }
}

/** The form as `multipart/form-data`. @param {FormData} form */
export function multipartOf(form) {
  // SECURITY: a value cannot end its part, because it cannot know the boundary. A name cannot end its header.
  const boundary = `form-${crypto.randomUUID()}`;
  const quoted = (/** @type {string} */ text) => `"${text.replace(/["\r\n]/g, encodeURIComponent)}"`;
  const withCrlf = (/** @type {string} */ text) => text.replace(/\r\n?|\n/g, '\r\n');
  const parts = [...form].flatMap(([name, value]) => {
    const head = `--${boundary}\r\nContent-Disposition: form-data; name=${quoted(withCrlf(name))}`;
    if (typeof value === 'string') return [`${head}\r\n\r\n${withCrlf(value)}\r\n`];
    const type = value.type || 'application/octet-stream';
    return [`${head}; filename=${quoted(value.name)}\r\nContent-Type: ${type}\r\n\r\n`, value, '\r\n'];
  });
  return new Blob([...parts, `--${boundary}--\r\n`], { type: `multipart/form-data; boundary=${boundary}` });
}

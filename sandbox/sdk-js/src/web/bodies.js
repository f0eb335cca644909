// `Request` and `Response` (Fetch Standard, sections 5.3 to 5.5), without the fields for browsers' caches and origins.

import { concat, decode } from '../text.js';
import { AbortSignal } from './events.js';
import { Blob, FormData, bytesOf, multipartOf, streamOf } from './forms.js';
import { Headers } from './headers.js';

/**
 * @typedef {import('./headers.js').HeadersSource} HeadersSource
 * @typedef {{ status?: number, statusText?: string, headers?: HeadersSource }} ResponseOptions
 * @typedef {object} RequestOptions
 * @property {string} [method]
 * @property {HeadersSource} [headers]
 * @property {unknown} [body]
 * @property {string} [redirect]
 * @property {AbortSignal | null} [signal]
 */

class Body {
  /** Bytes stay bytes until `body` is read, because a stream costs many promises. @type {Uint8Array | ReadableStream | null} */
  #source = null;
  #isUsed = false;

  /** @param {unknown} body @param {HeadersSource | undefined} headers */
  constructor(body, headers) {
    this.headers = new Headers(headers);
    if (body === null || body === undefined) return;
    const value = body instanceof FormData ? multipartOf(body) : body;
    this.#source = value instanceof ReadableStream ? value : bytesOf(value).slice();
    const type = typeOf(value);
    if (type && !this.headers.has('content-type')) this.headers.set('content-type', type);
  }

  get body() {
    if (this.#source instanceof Uint8Array) this.#source = streamOf(this.#source);
    return this.#source;
  }

  get bodyUsed() {
    return this.#isUsed || (this.#source instanceof ReadableStream && this.#source.locked);
  }

  async bytes() {
    const source = Body.take(this);
    if (!(source instanceof ReadableStream)) return source ?? new Uint8Array();
    const chunks = [];
    for await (const chunk of source) {
      if (!(chunk instanceof Uint8Array)) throw new TypeError('the stream of a body must have chunks of bytes');
      chunks.push(chunk);
    }
    return concat(chunks);
  }

  async arrayBuffer() {
    return (await this.bytes()).buffer;
  }

  async text() {
    return decode(await this.bytes()).replace(/^\ufeff/, '');
  }

  async json() {
    return JSON.parse(await this.text());
  }

  async blob() {
    return new Blob([await this.bytes()], { type: this.headers.get('content-type') ?? '' });
  }

  /** The content of a body, which is then used. @param {Body} body */
  static take(body) {
    if (body.bodyUsed) throw new TypeError('the body has already been read');
    body.#isUsed = body.#source !== null;
    return body.#source;
  }

  /** The content of a body for its clone. @param {Body} body */
  static share(body) {
    if (body.bodyUsed) throw new TypeError('the body has already been read');
    if (!(body.#source instanceof ReadableStream)) return body.#source;
    const [own, shared] = body.#source.tee();
    body.#source = own;
    return shared;
  }
}

/** @param {unknown} body */
function typeOf(body) {
  if (body instanceof Blob) return body.type;
  if (body instanceof URLSearchParams) return 'application/x-www-form-urlencoded;charset=UTF-8';
  const isBinary = body instanceof ReadableStream || body instanceof ArrayBuffer || ArrayBuffer.isView(body);
  return isBinary ? '' : 'text/plain;charset=UTF-8';
}

export class Request extends Body {
  /** @param {unknown} input @param {RequestOptions | null} [options] */
  constructor(input, options) {
    const base = input instanceof Request ? input : undefined;
    const {
      method = base?.method ?? 'GET',
      redirect = base?.redirect ?? 'follow',
      signal = base?.signal,
    } = options ?? {};
    const body = options?.body ?? (base && Body.take(base));
    super(body, options?.headers ?? base?.headers);
    const url = new URL(base?.url ?? String(input));
    if (url.username || url.password) throw new TypeError('the URL of a request cannot contain credentials');
    if (!/^[\w!#$%&'*+.^`|~-]+$/.test(method)) throw new TypeError(`invalid method \`${method}\``);
    if (!['follow', 'manual', 'error'].includes(redirect)) throw new TypeError(`unknown redirect mode \`${redirect}\``);
    /** @type {string} */
    this.url = url.href;
    /** @type {string} */
    this.method = /^(delete|get|head|options|post|put)$/i.test(method) ? method.toUpperCase() : method;
    /** @type {string} */
    this.redirect = redirect;
    /** @type {AbortSignal} */
    this.signal = signal ?? new AbortSignal();
    if (body !== null && body !== undefined && ['GET', 'HEAD'].includes(this.method)) {
      throw new TypeError(`a ${this.method} request cannot have a body`);
    }
  }

  clone() {
    return new Request(this, { method: this.method, body: Body.share(this) });
  }

  get [Symbol.toStringTag]() {
    return 'Request';
  }
}

export class Response extends Body {
  url = '';
  type = 'default';
  redirected = false;

  /** @param {unknown} [body] @param {ResponseOptions | null} [options] */
  constructor(body = null, options = {}) {
    const { status = 200, statusText = '', headers } = options ?? {};
    if (!(status >= 200 && status <= 599)) throw new RangeError(`status: expected 200 to 599, not ${status}`);
    if (body !== null && [204, 205, 304].includes(status))
      throw new TypeError(`a response ${status} cannot have a body`);
    super(body, headers);
    this.status = status;
    this.statusText = statusText;
  }

  get ok() {
    return this.status < 300;
  }

  clone() {
    return Object.assign(new Response(Body.share(this), this), { url: this.url });
  }

  /** @param {unknown} value @param {ResponseOptions} [options] */
  static json(value, options) {
    const text = JSON.stringify(value);
    if (text === undefined) throw new TypeError('expected a value that JSON can encode');
    return new Response(new Blob([text], { type: 'application/json' }), options);
  }

  get [Symbol.toStringTag]() {
    return 'Response';
  }
}

// HTTP requests, which the node makes for a program. Unlike the `fetch` of browsers, this one is synchronous.

import { current } from './host.js';
import { milliseconds } from './messages.js';
import { decode, encode, nameOf, toBytes, toJson, toText, withOnly } from './text.js';

/**
 * The contract's forms of a request and a response.
 * @typedef {object} RawRequest
 * @property {string} method
 * @property {string} url
 * @property {[string, string][]} headers
 * @property {Uint8Array} body
 * @property {number | undefined} timeoutMs
 * @property {boolean} followRedirects
 *
 * @typedef {{ status: number, headers: [string, string][], body: Uint8Array }} RawResponse
 */

const OPTIONS = ['method', 'headers', 'body', 'json', 'timeout', 'followRedirects'];

class HttpHeaders {
  /** @type {[string, string][]} */
  #pairs;

  /** @param {[string, string][]} pairs */
  constructor(pairs) {
    this.#pairs = pairs.map(([name, value]) => [name.toLowerCase(), value]);
  }

  /** @param {string} name */
  get(name) {
    return this.has(name) ? this.getAll(name).join(', ') : undefined;
  }

  /** @param {string} name */
  getAll(name) {
    const wanted = name.toLowerCase();
    return this.#pairs.filter(([found]) => found === wanted).map(([, value]) => value);
  }

  /** @param {string} name */
  has(name) {
    return this.getAll(name).length > 0;
  }

  /** @returns {Generator<[string, string]>} */
  *[Symbol.iterator]() {
    for (const [name, value] of this.#pairs) yield [name, value];
  }

  toJSON() {
    return Object.fromEntries(this.#pairs.map(([name]) => [name, this.get(name)]));
  }
}

/** The headers and the body of a request or a response. */
export class HttpContent {
  /** @param {{ headers: [string, string][], body: Uint8Array }} fields */
  constructor({ headers, body }) {
    this.headers = new HttpHeaders(headers);
    this.body = body;
  }

  text() {
    return decode(this.body).replace(/^\ufeff/, '');
  }

  json() {
    return JSON.parse(this.text());
  }
}

export class HttpResponse extends HttpContent {
  /** @param {RawResponse} response */
  constructor(response) {
    super(response);
    this.status = response.status;
    this.ok = response.status >= 200 && response.status < 300;
  }
}

/** @type {typeof import('../index.js').fetch} */
export const fetch = (url, options) => new HttpResponse(current().external.fetch(requestOf(url, options)));

/** @param {string} url @param {import('../index.js').FetchOptions} [options] @returns {RawRequest} */
export function requestOf(url, options = {}) {
  const { body, json, timeout, followRedirects = true } = withOnly(OPTIONS, options);
  const { method = body === undefined && json === undefined ? 'GET' : 'POST' } = options;
  if (timeout !== undefined && typeof timeout !== 'number') {
    throw new TypeError(`timeout: expected milliseconds, not ${nameOf(timeout)}`);
  }
  if (typeof followRedirects !== 'boolean') {
    throw new TypeError(`followRedirects: expected a boolean, not ${nameOf(followRedirects)}`);
  }
  return {
    method: toText(method, 'method').toUpperCase(),
    url: toText(url, 'url'),
    ...contentOf(options),
    timeoutMs: timeout === undefined ? undefined : milliseconds(timeout),
    followRedirects,
  };
}

/**
 * Headers and a body in the contract's form. `json` adds its content type, unless the headers have one.
 * @param {import('../index.js').BodyOptions} options
 */
export function contentOf({ headers = {}, body, json }) {
  const pairs = pairsOf(headers);
  if (json === undefined) return { headers: pairs, body: toBytes(body ?? '') };
  if (body !== undefined) throw new TypeError('expected `body` or `json`, not both');
  if (!pairs.some(([name]) => name.toLowerCase() === 'content-type')) pairs.push(['content-type', 'application/json']);
  return { headers: pairs, body: encode(toJson(json, 'json')) };
}

/** @param {NonNullable<import('../index.js').BodyOptions['headers']>} headers @returns {[string, string][]} */
function pairsOf(headers) {
  if (typeof headers !== 'object' || headers === null) {
    throw new TypeError(`headers: expected an object or pairs, not ${nameOf(headers)}`);
  }
  return (Symbol.iterator in headers ? [...headers] : Object.entries(headers)).map((pair) => {
    if (!Array.isArray(pair) || pair.length !== 2) throw new TypeError('headers: expected pairs of a name and a value');
    return [toText(pair[0], 'the name of a header'), toText(pair[1], `header \`${pair[0]}\``)];
  });
}

// Scripted HTTP servers. No request leaves the process.

import { FetchError } from '../src/errors.js';
import { HttpContent, contentOf } from '../src/http.js';
import { withOnly } from '../src/text.js';
import { script } from './script.js';
import { isOrigin } from './secrets.js';

/** The redirects that a node follows for one request. */
const REDIRECTS_MAX = 5;
const REDIRECT_STATUSES = [301, 302, 303, 307, 308];

/** A method or the name of a header: RFC 9110, section 5.6.2. */
const TOKEN = /^[\w!#$%&'*+.^`|~-]+$/;
const CONTROL = /[\0-\x08\n-\x1f\x7f]/;
const PATTERN = /^(?:([a-z,]+) +)?(https?:\/\/(?:\*(?=[.:/]|$))?[^\s/*?#]*)(\/[^\s*?#]*\*?)?$/i;

/**
 * @typedef {import('../src/http.js').RawRequest} RawRequest
 * @typedef {import('../src/http.js').RawResponse} RawResponse
 * @typedef {import('./index.js').ScriptedResponse} ScriptedResponse
 */

class HttpRequest extends HttpContent {
  /** @param {RawRequest} request */
  constructor(request) {
    super({ headers: request.headers, body: new Uint8Array(request.body) });
    this.method = request.method;
    this.url = request.url;
    this.timeout = request.timeoutMs;
    this.followRedirects = request.followRedirects;
  }
}

export class Servers {
  /** @type {HttpRequest[]} */
  fetched = [];
  /** @type {{ matches: (method: string, url: URL) => boolean, respond: (request: HttpRequest) => ScriptedResponse }[]} */
  #routes = [];
  #secrets;

  /** @param {import('./secrets.js').Secrets} secrets */
  constructor(secrets) {
    this.#secrets = secrets;
  }

  /** @param {string} pattern @param {import('./index.js').FetchResponder[]} responders */
  add(pattern, responders) {
    this.#routes.push({ matches: matcherOf(pattern), respond: script(responders) });
  }

  /** @param {RawRequest} request */
  fetch(request) {
    this.fetched.push(new HttpRequest(request));
    checkRequest(request);
    for (let redirects = 0; redirects <= REDIRECTS_MAX; redirects++) {
      const response = this.#exchange(request, redirects > 0 ? 'redirect: ' : '');
      const next = request.followRedirects && redirected(request, response);
      if (!next) return response;
      const isSameOrigin = urlOf(next.url)?.origin === urlOf(request.url)?.origin;
      const headers = next.headers.filter((header) => isSameOrigin || !this.#secrets.isCredential(header));
      request = { ...next, headers };
    }
    throw new FetchError('failed', `more than ${REDIRECTS_MAX} redirects`);
  }

  /** @param {RawRequest} request @param {string} context The start of a refusal's reason. @returns {RawResponse} */
  #exchange(request, context) {
    const url = urlOf(request.url);
    if (!url) throw new FetchError('invalid', `${context}\`${request.url}\` is not an HTTP or HTTPS URL`);
    const route = this.#routes.findLast(({ matches }) => matches(request.method, url));
    if (!route) {
      throw new FetchError('denied', `${context}\`${request.method} ${url}\` matches no pattern of \`node.onFetch\``);
    }
    const received = new HttpRequest(this.#secrets.inserted(request, context));
    return this.#secrets.masked(responseOf(route.respond(received)), url);
  }
}

/** An HTTP or HTTPS URL, or nothing. @param {string} text */
const urlOf = (text) => (/^https?:\/\//i.test(text) && URL.canParse(text) ? new URL(text) : undefined);

/** @param {string} pattern @returns {(method: string, url: URL) => boolean} */
function matcherOf(pattern) {
  const [, methods, origin = '', path = '/*'] = PATTERN.exec(pattern) ?? [];
  const wanted = urlOf(origin);
  if (!wanted) {
    throw new TypeError(`pattern \`${pattern}\`: expected one such as \`GET,POST https://api.example.com/v1/*\``);
  }
  return (method, url) =>
    (!methods || methods.toUpperCase().split(',').includes(method)) &&
    isOrigin(wanted, url) &&
    (path.endsWith('*') ? url.pathname.startsWith(path.slice(0, -1)) : url.pathname === path);
}

/** @param {RawRequest} request */
function checkRequest({ method, headers }) {
  if (!TOKEN.test(method)) throw new FetchError('invalid', `malformed method \`${method}\``);
  const malformed = headers.find(([name, value]) => !TOKEN.test(name) || CONTROL.test(value));
  if (malformed) throw new FetchError('invalid', `malformed header \`${malformed[0]}\``);
}

/** @param {ScriptedResponse} scripted @returns {RawResponse} */
function responseOf(scripted) {
  const fields = typeof scripted === 'string' || scripted instanceof Uint8Array ? { body: scripted } : scripted;
  const { status = 200 } = withOnly(['status', 'headers', 'body', 'json'], fields, 'response field');
  const { headers, body } = contentOf(fields);
  return { status, headers: headers.map(([name, value]) => [name.toLowerCase(), value]), body: new Uint8Array(body) };
}

/**
 * The request that follows a redirect (RFC 9110, section 15.4), or nothing for any other response.
 * @param {RawRequest} request
 * @param {RawResponse} response
 * @returns {RawRequest | undefined}
 */
function redirected(request, { status, headers }) {
  const location = headers.find(([name]) => name === 'location')?.[1];
  if (location === undefined || !REDIRECT_STATUSES.includes(status)) return undefined;
  const url = URL.canParse(location, request.url) ? new URL(location, request.url).href : location;
  const becomesGet = status === 303 ? request.method !== 'HEAD' : status < 303 && request.method === 'POST';
  return becomesGet ? { ...request, url, method: 'GET', body: new Uint8Array() } : { ...request, url };
}

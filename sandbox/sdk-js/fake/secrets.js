// The secrets that were granted to the agent under test, and their placeholders.

import { Buffer } from 'node:buffer';
import { createHash } from 'node:crypto';

import { Denied, FetchError } from '../src/errors.js';
import { decode, encode, toBytes, withOnly } from '../src/text.js';

const PLACEHOLDER_PREFIX = 'cxph_';

/** The headers in which a node replaces a placeholder by default. */
const HEADERS = ['authorization', 'x-api-key', 'api-key'];

/** The headers that a node drops at a redirect to another origin. */
const CREDENTIALS = [...HEADERS, 'cookie'];

/** A node accepts a shorter value only for a public secret, which it does not mask. */
const MASKED_BYTES_MIN = 8;

/**
 * @typedef {import('../src/http.js').RawRequest} RawRequest
 * @typedef {import('../src/http.js').RawResponse} RawResponse
 *
 * @typedef {object} Secret
 * @property {Uint8Array} value
 * @property {string} placeholder
 * @property {URL[]} origins
 * @property {string[]} headers
 * @property {boolean} body
 * @property {boolean} allowRaw
 */

/** Whether a host matches a name, `*.name` or `*`. @param {string} pattern @param {string} host */
const isHost = (pattern, host) => (pattern.startsWith('*') ? host.endsWith(pattern.slice(1)) : host === pattern);

/** Whether a URL is on an origin, whose host may be a pattern. @param {URL} origin @param {URL} url */
export const isOrigin = (origin, url) =>
  url.protocol === origin.protocol && url.port === origin.port && isHost(origin.hostname, url.hostname);

export class Secrets {
  /** @type {Map<string, Secret>} */
  #granted = new Map();

  /** @type {import('./index.js').Node['setSecret']} */
  add(name, value, options = {}) {
    const names = ['hosts', 'headers', 'body', 'allowRaw'];
    const { hosts = [], headers = HEADERS, body = false, allowRaw = false } = withOnly(names, options);
    const digits = createHash('sha256').update(name).digest('hex').slice(0, 32);
    this.#granted.set(name, {
      value: new Uint8Array(toBytes(value)),
      placeholder: `${PLACEHOLDER_PREFIX}${name}_${digits}`,
      origins: hosts.map((host) => new URL(host.includes('://') ? host : `https://${host}`)),
      headers: headers.map((header) => header.toLowerCase()),
      body,
      allowRaw,
    });
  }

  /** @param {string} name */
  get(name) {
    const secret = this.#granted.get(name);
    if (secret) return secret;
    throw new Denied(`secret \`${name}\` is not granted; \`node.setSecret\` grants it`);
  }

  /** @param {string} name */
  rawValue(name) {
    const { value, allowRaw } = this.get(name);
    if (allowRaw) return new Uint8Array(value);
    throw new Denied(`the right \`secret ${name}\` is missing; the option \`allowRaw\` of \`node.setSecret\` adds it`);
  }

  /** Whether a redirect to another origin drops a header. @param {[string, string]} header */
  isCredential([name, text]) {
    const secrets = [...this.#granted.values()];
    return CREDENTIALS.includes(name.toLowerCase()) || secrets.some(({ placeholder }) => text.includes(placeholder));
  }

  /**
   * The request as its server receives it. It is `denied` if a placeholder is where its secret is not bound.
   * @param {RawRequest} request
   * @param {string} context The start of a refusal's reason.
   */
  inserted(request, context) {
    for (const [name, secret] of this.#granted) {
      const refusal = refusalOf(secret, request);
      if (refusal) throw new FetchError('denied', `${context}secret \`${name}\` ${refusal}`);
      request = replaced(request, encode(secret.placeholder), secret.value);
    }
    return request;
  }

  /** Masks the values of the secrets that are bound to the server. @param {RawResponse} response @param {URL} url */
  masked(response, url) {
    for (const { value, origins } of this.#granted.values()) {
      const isMasked = value.length >= MASKED_BYTES_MIN && origins.some((origin) => isOrigin(origin, url));
      if (isMasked) response = replaced(response, value, encode('[masked]'));
    }
    return response;
  }
}

/** Why a node would not insert a secret in a request, or nothing. @param {Secret} secret @param {RawRequest} request */
function refusalOf({ placeholder, origins, headers, body }, request) {
  if (request.url.includes(placeholder)) return 'is never inserted in a URL';
  const names = request.headers.filter(([, text]) => text.includes(placeholder)).map(([name]) => name.toLowerCase());
  const isInBody = binary(request.body).includes(placeholder);
  if (names.length === 0 && !isInBody) return undefined;
  const url = new URL(request.url);
  if (!origins.some((origin) => isOrigin(origin, url))) return `is not bound to \`${url.origin}\``;
  const unbound = names.find((name) => !headers.includes(name));
  if (unbound) return `is not bound to the header \`${unbound}\``;
  return isInBody && !body ? 'is not bound to bodies' : undefined;
}

/** One character for each byte. @param {Uint8Array} bytes */
const binary = (bytes) => Buffer.from(bytes).toString('latin1');

/**
 * Replaces bytes in the values of the headers and in the body.
 * @template {RawRequest | RawResponse} T
 * @param {T} content
 * @param {Uint8Array} from
 * @param {Uint8Array} to
 * @returns {T}
 */
function replaced(content, from, to) {
  const body = binary(content.body).replaceAll(binary(from), () => binary(to));
  const headers = content.headers.map(([name, text]) => [name, text.replaceAll(decode(from), () => decode(to))]);
  return { ...content, headers, body: new Uint8Array(Buffer.from(body, 'latin1')) };
}

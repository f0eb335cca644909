// The secrets that were granted to the agent under test, and their placeholders.

import { createHash } from 'node:crypto';

import { Denied } from '../src/errors.js';
import { decode, toBytes, withOnly } from '../src/text.js';

const PLACEHOLDER_PREFIX = 'cxph_';

/** The headers in which a node replaces a placeholder by default. */
const HEADERS = ['authorization', 'x-api-key', 'api-key'];

/** Whether a host matches a name, `*.name` or `*`. @param {string} pattern @param {string} host */
export const isHost = (pattern, host) => (pattern.startsWith('*') ? host.endsWith(pattern.slice(1)) : host === pattern);

export class Secrets {
  /** @type {Map<string, { value: Uint8Array, placeholder: string, hosts: string[], headers: string[], allowRaw: boolean }>} */
  #granted = new Map();

  /** @type {import('./index.js').Node['setSecret']} */
  add(name, value, options = {}) {
    const { hosts = [], headers = HEADERS, allowRaw = false } = withOnly(['hosts', 'headers', 'allowRaw'], options);
    const digits = createHash('sha256').update(name).digest('hex').slice(0, 32);
    this.#granted.set(name, {
      value: new Uint8Array(toBytes(value)),
      placeholder: `${PLACEHOLDER_PREFIX}${name}_${digits}`,
      hosts: hosts.map((host) => host.toLowerCase()),
      headers: headers.map((header) => header.toLowerCase()),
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

  /** @param {string} text */
  hasPlaceholderIn(text) {
    return [...this.#granted.values()].some(({ placeholder }) => text.includes(placeholder));
  }

  /** The value of a header as the server receives it. @param {URL} url @param {string} name @param {string} text */
  replacedIn(url, name, text) {
    for (const { value, placeholder, hosts, headers } of this.#granted.values()) {
      const isBound = hosts.some((host) => isHost(host, url.hostname) || isHost(host, url.host));
      if (isBound && headers.includes(name.toLowerCase())) text = text.replaceAll(placeholder, () => decode(value));
    }
    return text;
  }
}

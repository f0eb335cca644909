// What a node offers to a program, and the host behind it: the node in a compiled program, `Node` of fake/ in tests.

import { checked, milliseconds } from './messages.js';
import { toBytes, toText } from './text.js';

/**
 * The imports of the contract. Each function may throw the errors of errors.js.
 * @typedef {object} Host
 * @property {(message: import('./messages.js').Outgoing) => string} send
 * @property {(service: string) => string[]} find
 * @property {(key: string) => Uint8Array | undefined} get
 * @property {(key: string, value: Uint8Array) => void} set
 * @property {(key: string) => void} delete
 * @property {(prefix: string, startAfter: string | undefined, limit: number) => string[]} listKeys
 * @property {(level: Level, text: string) => void} writeLog
 * @property {(exception: string) => void} report
 * @property {() => Record<string, string>} environment
 * @property {(limits: Limits) => void} narrow
 * @property {(receiver: string, limits: Limits) => void} delegate
 * @property {() => void} actForSender
 *
 * @typedef {'debug' | 'info' | 'warn' | 'error'} Level
 *
 * The contract's form of a narrowing.
 * @typedef {object} Limits
 * @property {string[]} [rights]
 * @property {number} [expiresInMs]
 * @property {string[]} [performatives]
 * @property {number} [maxMessageBytes]
 * @property {boolean} conversationOnly
 */

/** The most keys that one call of the contract returns. */
const PAGE = 1000;

/**
 * The hosts of the current reactions. More than one only if a test delivers a message inside a reaction.
 * @type {Host[]}
 */
const hosts = [];

/** Whether a message is being handled. */
export const isReacting = () => hosts.length > 0;

/** The host of the current reaction. */
export function current() {
  const host = hosts.at(-1);
  if (host) return host;
  throw new Error(
    "no message is being handled: call this inside the agent's function, and test it with `Node` of `caxton/fake`",
  );
}

/**
 * Runs one reaction with a host.
 * @template T
 * @param {Host} host
 * @param {() => T} run
 * @returns {T}
 */
export function reacting(host, run) {
  hosts.push(host);
  try {
    return run();
  } finally {
    hosts.pop();
  }
}

/** @param {import('./messages.js').Outgoing} message */
export const send = (message) => current().send(checked(message));

/** @param {string} service */
export const find = (service) => current().find(toText(service, 'service'));

export const kv = {
  /** @param {string} key */
  get: (key) => current().get(toText(key, 'key')) ?? undefined,
  /** @param {string} key @param {string | Uint8Array} value */
  set: (key, value) => current().set(toText(key, 'key'), toBytes(value)),
  /** @param {string} key */
  delete: (key) => current().delete(toText(key, 'key')),
  keys(prefix = '') {
    /** @type {string[]} */
    const keys = [];
    toText(prefix, 'prefix');
    for (;;) {
      const page = current().listKeys(prefix, keys.at(-1), PAGE);
      keys.push(...page);
      if (page.length < PAGE) return keys;
    }
  },
};

/** @type {Readonly<Record<string, string | undefined>>} */
export const env = new Proxy(/** @type {Record<string, string>} */ ({}), {
  get: (_, name) => (typeof name === 'string' ? current().environment()[name] : undefined),
  has: (_, name) => name in current().environment(),
  ownKeys: () => Reflect.ownKeys(current().environment()),
  getOwnPropertyDescriptor: (_, name) => Object.getOwnPropertyDescriptor(current().environment(), name),
  set: () => false,
});

export const authority = {
  /** @param {import('../index.js').Narrowing} limits */
  narrow: (limits) => current().narrow(limitsOf(limits)),
  /** @param {string} receiver @param {import('../index.js').Narrowing} limits */
  delegate: (receiver, limits) => current().delegate(toText(receiver, 'receiver'), limitsOf(limits)),
  actForSender: () => current().actForSender(),
};

/**
 * SECURITY: a misspelt limit would narrow nothing.
 * @param {import('../index.js').Narrowing} limits
 * @returns {Limits}
 */
function limitsOf({ rights, expiresIn, performatives, maxMessageBytes, conversationOnly = false, ...unknown }) {
  const [wrong] = Object.keys(unknown);
  if (wrong) throw new TypeError(`unknown limit \`${wrong}\``);
  const expiresInMs = expiresIn === undefined ? undefined : milliseconds(expiresIn);
  return {
    rights: rights?.map((right) => toText(right, 'rights')),
    expiresInMs,
    performatives: performatives?.map((performative) => toText(performative, 'performatives')),
    maxMessageBytes,
    conversationOnly,
  };
}

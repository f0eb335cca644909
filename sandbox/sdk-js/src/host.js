// What a node offers to a program, and the host behind it: the node in a compiled program, `Node` of fake/ in tests.

import { EventLoop } from './loop.js';
import { DELETE_ENTITY_CONTENT_TYPE, Message, Outgoing, TOPIC_RECEIVER, checked, milliseconds } from './messages.js';
import { nameOf, toBytes, toOptions, toText, withOnly } from './text.js';

/**
 * The imports of the contract. Each function may throw the errors of errors.js.
 * @typedef {object} Host
 * @property {(message: Outgoing) => string} send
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
 * @property {(request: Outgoing) => import('../index.js').Received} ask
 * @property {(name: string, due: Due, contentType: string, content: Uint8Array) => void} setTimer
 * @property {(name: string) => boolean} cancelTimer
 * @property {(prefix: string, startAfter: string | undefined, limit: number) => ListedTimer[]} listTimers
 * @property {(topic: string) => void} subscribe
 * @property {(topic: string) => void} unsubscribe
 * @property {ExternalHost} external
 * @property {TasksHost} tasks
 *
 * The import `tasks`, with the events of streams. Its refusals are `CallError`.
 * @typedef {object} TasksHost
 * @property {(work: Work) => number} start
 * @property {(ids: number[]) => [number, TaskEvent]} waitAny
 * @property {(id: number) => void} cancel
 * @property {(name: string) => string} promiseUrl
 * @property {() => number} nowMs The clock of sleeps.
 *
 * @typedef {{ tag: 'ask', val: Outgoing }
 *   | { tag: 'fetch' | 'fetch-stream', val: import('./http.js').RawRequest }
 *   | { tag: 'complete' | 'complete-stream', val: import('./models.js').RawPrompt }
 *   | { tag: 'call-tool', val: [string, string] }
 *   | { tag: 'sleep', val: Due }
 *   | { tag: 'promise', val: string }} Work
 *
 * @typedef {{ tag: 'reply', val: import('../index.js').Received }
 *   | { tag: 'response' | 'head', val: import('./http.js').RawResponse }
 *   | { tag: 'data' | 'resolved', val: Uint8Array }
 *   | { tag: 'text' | 'tool-result', val: string }
 *   | { tag: 'completion', val: import('./models.js').RawCompletion }
 *   | { tag: 'end', val?: undefined }
 *   | { tag: 'failed', val: { kind: string, reason: string } }} TaskEvent
 *
 * The imports `http`, `secrets`, `tools`, `models` and `parts`.
 * @typedef {object} ExternalHost
 * @property {(request: import('./http.js').RawRequest) => import('./http.js').RawResponse} fetch
 * @property {(name: string) => Uint8Array} secret
 * @property {(name: string) => string} placeholder
 * @property {() => import('./tools.js').RawTool[]} listTools
 * @property {(name: string, json: string) => string} callTool
 * @property {(prompt: import('./models.js').RawPrompt) => import('./models.js').RawCompletion} complete
 * @property {(prompt: import('./models.js').RawPrompt) => number} start
 * @property {(id: number) => import('./models.js').Piece} nextPiece
 * @property {(id: number) => void} close
 * @property {(model: string, texts: string[], dimensions: number | undefined) => ArrayLike<number>[]} embed
 * @property {(contentType: string, content: Uint8Array) => void} sendPart
 *
 * @typedef {{ tag: 'after-ms' | 'at-ms', val: number }} Due
 * @typedef {{ name: string, dueMs: number }} ListedTimer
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

/** The most keys or timers that one call of the contract returns. */
const PAGE = 1000;

/** @typedef {{ host: Host, loop: EventLoop, isOver: boolean }} Scope One reaction. */

/** @param {Host} host @returns {Scope} */
export const newScope = (host) => ({ host, loop: new EventLoop(host.tasks), isOver: false });

/** @type {() => Scope | undefined} */
let findScope = () => undefined;

/**
 * Sets how the current reaction is found. A compiled program has one at a time, and a test can have several.
 * @param {typeof findScope} find
 */
export function locateScopes(find) {
  findScope = find;
}

/** Whether a message is being handled. */
export const isReacting = () => findScope()?.isOver === false;

/** The host of the current reaction. */
export const current = () => currentScope().host;

/** The current reaction, for a value that must not be used after it. */
export function currentScope() {
  const scope = findScope();
  if (scope && !scope.isOver) return scope;
  throw new Error(
    "no message is being handled: call this inside the agent's function, and test it with `Node` of `caxton/fake`",
  );
}

/** @param {Outgoing} message */
export const send = (message) => current().send(checked(message));

export function deleteEntity() {
  send(new Outgoing('request', 'node', '', { contentType: DELETE_ENTITY_CONTENT_TYPE }));
}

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
    toText(prefix, 'prefix');
    return allPages((/** @type {string | undefined} */ last) => current().listKeys(prefix, last, PAGE));
  },
  /** @param {string} prefix @param {string | undefined} after @param {number} limit */
  page(prefix, after, limit) {
    if (!Number.isInteger(limit) || limit < 0) throw new RangeError(`limit: expected a whole number, not ${limit}`);
    const startAfter = after === undefined ? undefined : toText(after, 'after');
    return current().listKeys(toText(prefix, 'prefix'), startAfter, Math.min(limit, PAGE));
  },
};

/**
 * The entries of all pages of a listing.
 * @template T
 * @param {(last: T | undefined) => T[]} pageAfter
 */
function allPages(pageAfter) {
  /** @type {T[]} */
  const entries = [];
  for (;;) {
    const page = pageAfter(entries.at(-1));
    entries.push(...page);
    if (page.length < PAGE) return entries;
  }
}

/**
 * @param {string | Outgoing} receiver
 * @param {string | Uint8Array} [content]
 * @param {import('../index.js').OutgoingOptions} [options]
 */
export function outgoingOf(receiver, content, options) {
  const isWhole = receiver instanceof Outgoing;
  if (isWhole && (content !== undefined || options !== undefined)) {
    throw new TypeError('`ask` takes a receiver with content and options, or only an `Outgoing`');
  }
  return isWhole ? checked(receiver) : new Outgoing('request', receiver, content, options);
}

/** @param {Parameters<typeof outgoingOf>} request */
export const ask = (...request) => new Message(current().ask(outgoingOf(...request)));

/** @type {typeof import('../index.js').after} */
export const after = (delay, name, content, options) => setTimer(name, dueAfter(delay), content, options);

/** @param {number} delay @returns {Due} */
export function dueAfter(delay) {
  if (typeof delay !== 'number') throw new TypeError(`delay: expected milliseconds, not ${nameOf(delay)}`);
  return { tag: 'after-ms', val: milliseconds(delay) };
}

/** @type {typeof import('../index.js').at} */
export const at = (time, name, content, options) => setTimer(name, dueAt(time), content, options);

/** @param {Date | number} time @returns {Due} */
export function dueAt(time) {
  const ms = time instanceof Date ? time.getTime() : time;
  if (typeof ms !== 'number') throw new TypeError(`time: expected a Date or milliseconds, not ${nameOf(time)}`);
  if (Number.isNaN(ms)) throw new RangeError('time: invalid date');
  return { tag: 'at-ms', val: milliseconds(Math.max(ms, 0)) };
}

/**
 * @param {string} name
 * @param {Due} due
 * @param {string | Uint8Array} [content]
 * @param {import('../index.js').ContentOptions} [options]
 */
function setTimer(name, due, content = '', options = {}) {
  const { contentType = 'text/plain', ...unknown } = toOptions(options);
  const [wrong] = Object.keys(unknown);
  if (wrong) throw new TypeError(`unknown option \`${wrong}\`; expected contentType`);
  current().setTimer(toText(name, 'name'), due, toText(contentType, 'contentType'), toBytes(content));
}

/** @param {string} name */
export const cancelTimer = (name) => current().cancelTimer(toText(name, 'name'));

export function timers(prefix = '') {
  toText(prefix, 'prefix');
  const pageAfter = (/** @type {ListedTimer | undefined} */ last) => current().listTimers(prefix, last?.name, PAGE);
  return allPages(pageAfter).map(({ name, dueMs }) => ({ name, due: new Date(dueMs) }));
}

/** @type {typeof import('../index.js').publish} */
export const publish = (topic, content, options) =>
  send(new Outgoing('inform', TOPIC_RECEIVER + toText(topic, 'topic'), content, options));

/** @param {string} topic */
export const subscribe = (topic) => current().subscribe(toText(topic, 'topic'));

/** @param {string} topic */
export const unsubscribe = (topic) => current().unsubscribe(toText(topic, 'topic'));

/** @type {typeof import('../index.js').sendPart} */
export function sendPart(content, options = {}) {
  const { contentType = 'text/plain' } = withOnly(['contentType'], options);
  current().external.sendPart(toText(contentType, 'contentType'), toBytes(content));
}

/** @param {string} name */
export const secret = (name) => current().external.secret(toText(name, 'name'));

/** @param {string} name */
export const secretPlaceholder = (name) => current().external.placeholder(toText(name, 'name'));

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

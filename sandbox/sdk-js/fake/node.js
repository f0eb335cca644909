// The fake node of one agent.

import { promiseHooks } from 'node:v8';

import { ContractError, Invalid, Quota } from '../src/errors.js';
import { Message, Outgoing } from '../src/messages.js';
import { handlerOf, react, refusePromise } from '../src/program.js';
import { encode, toBytes, wellFormed } from '../src/text.js';
import { Authority } from './authority.js';
import { Conversations, PROTOCOLS, Refused } from './conversations.js';

// A node's default limits.
const KEY_BYTES_MAX = 256;
const VALUE_BYTES_MAX = 64 << 10;
const WRITE_BYTES_MAX = 1 << 20;
const CALLS_MAX = 10_000;
const MESSAGE_BYTES_MAX = 256 << 10;
const MESSAGES_MAX = 100;
const SENT_BYTES_MAX = 1 << 20;
const LABEL = /^[^\p{Cc}]+$/u;
const LABEL_BYTES_MAX = 128;

const CONVERSATION = /^cnv_[0-7][0-9a-hjkmnp-tv-z]{25}$/;
const NAME = '[a-z0-9][a-z0-9-]{1,62}[a-z0-9]';
const RECEIVER = new RegExp(`^(node|operator:.+|(${NAME}/)?${NAME})$`);
const CONTENT_TYPE = /^(?=.{1,127}$)[\w!#$%&'*+.^`|~-]+\/[\w!#$%&'*+.^`|~-]+ *(;[ -~]*)?$/;

/** @type {typeof import('./index.js').message} */
export function message(content = '', performative = 'request', fields = {}) {
  return new Message({
    id: 'msg_00000000000000000000000001',
    sender: 'acme/tester',
    receiver: 'acme/agent',
    conversationId: 'cnv_00000000000000000000000001',
    contentType: 'text/plain',
    delivery: 'at-most-once',
    ...fields,
    performative,
    content: toBytes(content),
  });
}

export class Node {
  #conversations;

  /** @param {import('./index.js').NodeOptions} [options] */
  constructor({ services = {}, environment = {}, protocols = [], rule } = {}) {
    this.services = services;
    this.environment = environment;
    this.rule = rule;
    /** @type {Map<string, Uint8Array>} */
    this.kv = new Map();
    /** @type {string[]} */
    this.log = [];
    /** @type {Outgoing[]} */
    this.sent = [];
    /** @type {{ message: Outgoing, reason: string }[]} */
    this.refused = [];
    /** @type {import('./index.js').Call[]} */
    this.calls = [];
    this.#conversations = new Conversations(protocols);
  }

  keys() {
    return sorted(this.kv.keys());
  }

  /** @param {import('../index.js').Program} program @param {Message} received @param {{ delegated?: boolean }} [options] */
  deliver(program, received, { delegated = false } = {}) {
    const conversations = this.#conversations.copy();
    const { conversationId: conversation, sender: peer, protocol, performative: act } = received;
    conversations.step({ conversation, peer, protocol, act, isSent: false });
    this.calls = [];
    const reaction = new Reaction(this, received, new Authority(this.calls, this.rule, delegated));
    try {
      reaction.run(program);
    } catch (exception) {
      // A node retries a durable message after a fault. Otherwise it answers for the program.
      const isRetried = received.delivery === 'at-least-once' && !(exception instanceof ContractError);
      if (!isRetried) this.#conversations.end(conversation, peer);
      throw exception;
    }
    this.kv = reaction.kv;
    this.#conversations = conversations;
    const sent = reaction.sent.filter((message) => this.#route(message, received));
    this.sent.push(...sent);
    return sent;
  }

  /**
   * Whether the message is legal in its conversation. A refusal does not undo the reaction.
   * @param {Outgoing} message
   * @param {Message} cause
   */
  #route(message, cause) {
    const conversation = message.conversationId ?? cause.conversationId;
    const isLocal = !/[/:]/.test(message.receiver) && message.receiver !== 'node';
    const peer = isLocal ? `${cause.receiver.split('/')[0]}/${message.receiver}` : message.receiver;
    const isApart = conversation !== cause.conversationId || message.protocol === 'none';
    const inherited = !isApart && peer === cause.sender ? cause.protocol : undefined;
    const protocol = message.protocol === 'none' ? undefined : (message.protocol ?? inherited);
    const act = message.performative;
    try {
      this.#conversations.step({ conversation, peer, protocol, act, isSent: true, isApart });
      return true;
    } catch (refusal) {
      if (!(refusal instanceof Refused)) throw refusal;
      this.refused.push({ message, reason: refusal.message });
      this.log.push(`node: ${act} to ${peer} was refused: illegal-act: ${refusal.message}`);
      return false;
    }
  }
}

/**
 * Runs a reaction that fails if it creates a promise, as on a node. Each call of an `async` function creates one.
 * @param {() => Outgoing[]} run
 */
function refusingPromises(run) {
  /** @type {Promise<unknown>[]} */
  const promises = [];
  const stop = promiseHooks.onInit((promise) => {
    promises.push(promise);
    refusePromise();
  });
  try {
    return run();
  } finally {
    stop();
    // Node.js does run their jobs. The reaction has failed already, and their rejections would fail another test.
    for (const promise of promises) promise.catch(() => {});
  }
}

/** @typedef {import('../src/host.js').Host} Host */

/**
 * The host of one reaction. It copies all bytes on their way in and out, as the boundary of a compiled program does.
 * @implements {Host}
 */
class Reaction {
  /** @type {Outgoing[]} */
  sent = [];
  #calls = 0;
  /** The bytes of the last write of each key: a node counts no earlier one. @type {Map<string, number>} */
  #writes = new Map();
  #writeBytes = 0;

  /** @param {Node} node @param {Message} received @param {Authority} authority */
  constructor(node, received, authority) {
    this.kv = new Map(node.kv);
    this.node = node;
    this.received = received;
    this.authority = authority;
  }

  /** Calls the program and queues the messages that it returns. @param {import('../index.js').Program} program */
  run(program) {
    const received = new Message({ ...this.received, content: new Uint8Array(this.received.content) });
    try {
      const answers = refusingPromises(() => react(handlerOf(program), received, this));
      answers.forEach((answer) => this.#queue(answer));
    } finally {
      // A node ends the program at this limit, so catching the error does not help.
      this.#checkCalls();
    }
  }

  /** Counts a call to the node. */
  #count() {
    this.#calls += 1;
    this.#checkCalls();
  }

  #checkCalls() {
    checkLimit('host_calls', Math.min(this.#calls, CALLS_MAX + 1), CALLS_MAX);
  }

  /** @param {string} key @param {number} valueBytes */
  #countWrite(key, valueBytes) {
    const bytes = encode(key).length + valueBytes;
    const total = this.#writeBytes - (this.#writes.get(key) ?? 0) + bytes;
    checkLimit('kv_write_bytes', total, WRITE_BYTES_MAX);
    this.#writes.set(key, bytes);
    this.#writeBytes = total;
  }

  /** @param {Outgoing} message */
  send(message) {
    this.#count();
    return this.#queue(message);
  }

  /** @param {Outgoing} message */
  #queue(message) {
    checkMessage(message, this.received);
    this.authority.called({ name: 'send', receiver: message.receiver });
    if (this.sent.length === MESSAGES_MAX) throw new Quota(`a reaction sends at most ${MESSAGES_MAX} messages`);
    const bytes = [...this.sent, message].reduce((sum, { content }) => sum + content.length, 0);
    if (bytes > SENT_BYTES_MAX) throw new Quota(`the messages of a reaction are larger than ${SENT_BYTES_MAX} bytes`);
    const content = new Uint8Array(toBytes(message.content));
    this.sent.push(Object.assign(Object.create(Outgoing.prototype), message, { content }));
    return `msg_${String(this.node.sent.length + this.sent.length).padStart(26, '0')}`;
  }

  /** @param {string} service */
  find(service) {
    this.#count();
    return sorted(this.node.services[service] ?? []).slice(0, 64);
  }

  /** @param {string} key */
  get(key) {
    this.#count();
    checkKey(key);
    const value = this.kv.get(key);
    return value && new Uint8Array(toBytes(value));
  }

  /** @param {string} key @param {Uint8Array} value */
  set(key, value) {
    this.#count();
    checkKey(key);
    if (value.length > VALUE_BYTES_MAX)
      throw new Quota(`the value of \`${key}\` is larger than ${VALUE_BYTES_MAX} bytes`);
    this.#countWrite(key, value.length);
    this.kv.set(key, new Uint8Array(value));
  }

  /** @param {string} key */
  delete(key) {
    this.#count();
    checkKey(key);
    this.#countWrite(key, 0);
    this.kv.delete(key);
  }

  /** @param {string} prefix @param {string | undefined} startAfter @param {number} limit */
  listKeys(prefix, startAfter, limit) {
    this.#count();
    const matching = sorted(this.kv.keys()).filter((key) => key.startsWith(prefix));
    const start = startAfter === undefined ? 0 : matching.findIndex((key) => compare(key, startAfter) > 0);
    return start < 0 ? [] : matching.slice(start, start + limit);
  }

  /** @param {string} level @param {string} text */
  writeLog(level, text) {
    this.#count();
    this.node.log.push(`${level}: ${text}`);
  }

  /** @param {string} exception */
  report(exception) {
    this.node.log.push(`error: ${wellFormed(exception)}`);
  }

  environment() {
    return this.node.environment;
  }

  /** @param {any} limits */
  narrow(limits) {
    this.#count();
    this.authority.called({ name: 'narrow', limits });
  }

  /** @param {string} receiver @param {any} limits */
  delegate(receiver, limits) {
    this.#count();
    this.authority.called({ name: 'delegate', receiver, limits });
  }

  actForSender() {
    this.#count();
    this.authority.called({ name: 'actForSender' });
  }
}

/** Byte order, which is not that of UTF-16. @param {string} left @param {string} right */
const compare = (left, right) => Buffer.compare(encode(left), encode(right));

/** @param {Iterable<string>} texts */
const sorted = (texts) => [...texts].sort(compare);

/** @param {string} limit @param {number} value @param {number} max */
function checkLimit(limit, value, max) {
  if (value > max) throw new Quota(`limit \`${limit}\` exceeded: ${value}, allowed are ${max}`);
}

/** @param {string} key */
function checkKey(key) {
  if (key === '') throw new Invalid('a key must not be empty');
  if (encode(key).length > KEY_BYTES_MAX) throw new Quota(`a key is larger than ${KEY_BYTES_MAX} bytes`);
  if (key.startsWith('\x01')) throw new Invalid('keys that start with U+0001 are reserved for the runtime');
}

/** The checks of a node that do not depend on rights. @param {Outgoing} message @param {Message} cause */
function checkMessage({ receiver, conversationId, protocol, contentType, content, replyWith, inReplyTo }, cause) {
  if (receiver !== cause.sender && !RECEIVER.test(receiver)) {
    throw new Invalid(`receiver: \`${receiver}\` is no \`agent\`, \`tenant/agent\` or \`operator:name\``);
  }
  if (conversationId !== undefined && conversationId !== cause.conversationId && !CONVERSATION.test(conversationId)) {
    throw new Invalid(`conversation-id: \`${conversationId}\` is no id; \`subConversation\` makes one`);
  }
  if (protocol !== undefined && ![...PROTOCOLS, 'none'].includes(protocol)) {
    throw new Invalid(`protocol: unknown protocol \`${protocol}\`; expected one of ${PROTOCOLS.join(', ')}, none`);
  }
  if (!CONTENT_TYPE.test(contentType)) throw new Invalid('content-type: expected `type/subtype` of at most 127 bytes');
  if (content.length > MESSAGE_BYTES_MAX) throw new Quota(`content: larger than ${MESSAGE_BYTES_MAX} bytes`);
  for (const label of [replyWith, inReplyTo]) {
    if (label !== undefined && !(LABEL.test(label) && encode(label).length <= LABEL_BYTES_MAX)) {
      throw new Invalid(`reply-with, in-reply-to: expected 1 to ${LABEL_BYTES_MAX} bytes without control characters`);
    }
  }
}

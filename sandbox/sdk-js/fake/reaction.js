// One reaction on the fake node. It changes copies, which the node adopts if the reaction succeeds.

import { Denied, Quota } from '../src/errors.js';
import { Message, YEAR_MS } from '../src/messages.js';
import { agentOf, react } from '../src/program.js';
import { encode, toBytes, wellFormed } from '../src/text.js';
import { drive } from './driver.js';
import { External } from './external.js';
import { MESSAGES_MAX, SENT_BYTES_MAX, limitsOf } from './limits.js';
import { checkKey, checkLimit, checkMessage, isDeletion, pageOf, sorted } from './limits.js';
import { copyOf } from './messages.js';
import { Tasks } from './tasks.js';

const ONLY_KEYS = 'a migration may change only keys';

/**
 * @typedef {import('../src/host.js').Host} Host
 * @typedef {import('../index.js').Outgoing} Outgoing
 *
 * The state that a reaction may change.
 * @typedef {object} Draft
 * @property {Map<string, Uint8Array>} kv
 * @property {import('./timers.js').Timers} timers
 * @property {import('./topics.js').Topics} topics
 * @property {import('./calls.js').Calls} calls
 * @property {import('./authority.js').Authority} authority
 * @property {import('./external.js').Outside} outside Shared with the node: external calls are not undone.
 * @property {import('./tasks.js').Timeline} timeline Shared with the node too.
 */

/**
 * The host of one reaction. It copies all bytes on their way in and out, as the boundary of a compiled program does.
 * @implements {Host}
 */
export class Reaction {
  /** @type {Outgoing[]} */
  sent = [];
  #calls = 0;
  /** The bytes of the last write of each key: a node counts no earlier one. @type {Map<string, number>} */
  #writes = new Map();
  #writeBytes = 0;
  /** The messages and requests so far, and the bytes of their content. */
  #messages = 0;
  #messageBytes = 0;

  /**
   * @param {import('./node.js').Node} node
   * @param {import('../index.js').Message} received
   * @param {Draft} draft
   * @param {boolean} isMigration
   */
  constructor(node, received, { kv, timers, topics, calls, authority, outside, timeline }, isMigration) {
    this.kv = kv;
    this.timers = timers;
    this.topics = topics;
    this.calls = calls;
    this.isMigration = isMigration;
    this.node = node;
    this.received = received;
    this.authority = authority;
    this.limits = limitsOf(timeline.hasJournal);
    this.external = new External(outside, received, () => this.#countEffect(), this.limits.externalCalls);
    /** @type {Tasks} */
    this.tasks = new Tasks(timeline, received, this, () => this.#countEffect());
  }

  /**
   * Calls the program and queues the messages that it returns.
   * @param {import('../index.js').Program} program
   * @returns {import('./driver.js').Steps<void>}
   */
  *run(program) {
    const received = new Message({ ...this.received, content: new Uint8Array(this.received.content) });
    try {
      const agent = agentOf(program);
      /** @type {Outgoing[]} */
      const answers = yield drive(this, () => react(agent, received));
      answers.forEach((answer) => this.#queue(answer));
    } finally {
      // A node ends the program at this limit, so catching the error does not help.
      this.#checkCalls();
      this.calls.checkDivergence();
      this.tasks.checkProgress();
    }
    this.calls.checkComplete();
  }

  /** Counts a call to the node. */
  #count() {
    this.#calls += 1;
    this.#checkCalls();
  }

  /** Counts a call that changes more than keys. */
  #countEffect() {
    this.#count();
    if (this.isMigration) throw new Denied(ONLY_KEYS);
  }

  #checkCalls() {
    checkLimit('host_calls', Math.min(this.#calls, this.limits.hostCalls + 1), this.limits.hostCalls);
  }

  /** @param {string} key @param {number} valueBytes */
  #countWrite(key, valueBytes) {
    const bytes = encode(key).length + valueBytes;
    const total = this.#writeBytes - (this.#writes.get(key) ?? 0) + bytes;
    checkLimit('kv_write_bytes', total, this.limits.writeBytes);
    this.#writes.set(key, bytes);
    this.#writeBytes = total;
  }

  /** @param {Outgoing} message */
  send(message) {
    this.#countEffect();
    return this.#queue(message);
  }

  /** @param {Outgoing} message */
  #queue(message) {
    this.#admit(message);
    this.sent.push(copyOf(message));
    return `msg_${String(this.node.sent.length + this.sent.length).padStart(26, '0')}`;
  }

  /** Checks and counts a message or a request. @param {Outgoing} message */
  #admit(message) {
    checkMessage(message, this.received);
    if (!isDeletion(message)) this.authority.called({ name: 'send', receiver: message.receiver });
    if (this.#messages === MESSAGES_MAX) throw new Quota(`a reaction sends at most ${MESSAGES_MAX} messages`);
    const bytes = this.#messageBytes + toBytes(message.content).length;
    if (bytes > SENT_BYTES_MAX) throw new Quota(`the messages of a reaction are larger than ${SENT_BYTES_MAX} bytes`);
    this.#messages += 1;
    this.#messageBytes = bytes;
  }

  /** @param {Outgoing} request */
  ask(request) {
    this.#count();
    return this.calls.ask(request, () => {
      if (this.isMigration) throw new Denied(ONLY_KEYS);
      this.#admit(request);
      const { replyBy = Infinity } = request;
      const timeoutMs = replyBy > YEAR_MS ? replyBy - this.node.now.getTime() : replyBy;
      if (timeoutMs <= 0) throw new Quota('the `reply-by` has passed');
    });
  }

  /** @type {Host['setTimer']} */
  setTimer(name, { tag, val }, contentType, content) {
    this.#countEffect();
    if (content.length > this.limits.valueBytes) {
      throw new Quota(`the content of timer \`${name}\` is larger than ${this.limits.valueBytes} bytes`);
    }
    const dueMs = tag === 'after-ms' ? this.node.now.getTime() + val : val;
    const total = this.#writeBytes + encode(name + contentType).length + content.length;
    checkLimit('kv_write_bytes', total, this.limits.writeBytes);
    this.timers.set(name, dueMs, { contentType, content }, this.received);
    this.#writeBytes = total;
  }

  /** @param {string} name */
  cancelTimer(name) {
    this.#countEffect();
    return this.timers.cancel(name);
  }

  /** @type {Host['listTimers']} */
  listTimers(prefix, startAfter, limit) {
    this.#count();
    return this.timers.list(prefix, startAfter, limit);
  }

  /** @param {string} topic */
  subscribe(topic) {
    this.#countEffect();
    this.topics.subscribe(topic);
  }

  /** @param {string} topic */
  unsubscribe(topic) {
    this.#countEffect();
    this.topics.unsubscribe(topic);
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
    if (value.length > this.limits.valueBytes)
      throw new Quota(`the value of \`${key}\` is larger than ${this.limits.valueBytes} bytes`);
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
    return pageOf(this.kv.keys(), prefix, startAfter, limit);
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

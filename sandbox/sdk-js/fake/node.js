// The fake node of one agent.

import { isDeepStrictEqual } from 'node:util';

import { ContractError } from '../src/errors.js';
import { MIGRATE_CONTENT_TYPE, TOPIC_RECEIVER, milliseconds } from '../src/messages.js';
import { agentOf } from '../src/program.js';
import { toBytes, withOnly } from '../src/text.js';
import { Authority } from './authority.js';
import { Calls } from './calls.js';
import { Conversations, Refused } from './conversations.js';
import { complete } from './driver.js';
import { Servers } from './http.js';
import { checkEntityId, isDeletion, isPart, sorted } from './limits.js';
import { addressOf, message } from './messages.js';
import { Models } from './models.js';
import { Reaction } from './reaction.js';
import { Secrets } from './secrets.js';
import { TIMERS_MAX, Timers } from './timers.js';
import { redisTool, sqlTool, statementTool } from './databases.js';
import { Tools } from './tools.js';
import { Topics } from './topics.js';

/** A migration with more steps is taken for an endless one. */
const STEPS_MAX = 10_000;

/**
 * @typedef {import('../index.js').Message} Message
 * @typedef {import('../index.js').Outgoing} Outgoing
 * @typedef {import('../index.js').Program} Program
 * @typedef {import('./calls.js').StoredCall} StoredCall
 */

/** @template T @typedef {import('./driver.js').Steps<T>} Steps */

/** The keys, timers, subscriptions and conversations of the agent itself, or of one entity. */
class Actor {
  /** @type {Map<string, Uint8Array>} */
  kv = new Map();
  pending = new Timers();
  topics = new Topics([]);
  /** Whether a reaction has begun and not ended. */
  isBusy = false;

  /** @param {string[]} protocols */
  constructor(protocols) {
    this.conversations = new Conversations(protocols);
  }

  get timers() {
    return this.pending.list('', undefined, TIMERS_MAX).map(({ name, dueMs }) => ({ name, due: new Date(dueMs) }));
  }

  get subscriptions() {
    return this.topics.list();
  }
}

export class Node {
  /** @type {Map<string, Actor>} */
  entities = new Map();
  #agent;
  /** @type {import('./tasks.js').Timeline} */
  #timeline;
  /** @type {import('./external.js').Outside} */
  #outside;
  /** @type {Map<string, import('./index.js').Responder>} */
  #responders = new Map();
  /**
   * The durable messages that a node would retry or keep as dead letters, the latest last.
   * @type {{ received: Message, delegated: boolean, stored: StoredCall[] }[]}
   */
  #failed = [];

  /** @param {import('./index.js').NodeOptions} [options] */
  constructor({ services = {}, environment = {}, protocols = [], topics = [], now = new Date(), rule, journal } = {}) {
    this.services = services;
    this.environment = environment;
    this.rule = rule;
    /** @type {string[]} */
    this.log = [];
    /** @type {Outgoing[]} */
    this.sent = [];
    /** @type {{ message: Outgoing, reason: string }[]} */
    this.refused = [];
    /** @type {import('./index.js').Call[]} */
    this.calls = [];
    /** @type {Outgoing[]} */
    this.asked = [];
    const secrets = new Secrets();
    this.#outside = { servers: new Servers(secrets), secrets, tools: new Tools(), models: new Models(), parts: [] };
    this.fetched = this.#outside.servers.fetched;
    this.calledTools = this.#outside.tools.calls;
    this.prompted = this.#outside.models.prompts;
    this.sentParts = this.#outside.parts;
    this.#agent = new Actor(protocols);
    this.#agent.topics = new Topics(topics);
    this.#timeline = { nowMs: now.getTime(), hasJournal: journal ?? true, promises: new Map() };
  }

  get kv() {
    return this.#agent.kv;
  }

  set kv(kv) {
    this.#agent.kv = kv;
  }

  get now() {
    return new Date(this.#timeline.nowMs);
  }

  get timers() {
    return this.#agent.timers;
  }

  get subscriptions() {
    return this.#agent.subscriptions;
  }

  get published() {
    return this.sent.filter(isPublication);
  }

  /** @param {string} receiver @param {import('./index.js').Responder} responder */
  onAsk(receiver, responder) {
    // The last entry wins among `agent` and `tenant/agent`.
    this.#responders.delete(receiver);
    this.#responders.set(receiver, responder);
  }

  /** @type {import('./index.js').Node['onFetch']} */
  onFetch(pattern, ...responders) {
    this.#outside.servers.add(pattern, responders);
  }

  /** @type {import('./index.js').Node['setSecret']} */
  setSecret(name, value, options) {
    this.#outside.secrets.add(name, value, options);
  }

  /** @type {import('./index.js').Node['onTool']} */
  onTool(name, responder, options) {
    this.#outside.tools.add(name, responder, options);
  }

  /** @type {import('./index.js').Node['onSql']} */
  onSql(database, responder) {
    this.#outside.tools.addUnlisted(`${database}/sql`, sqlTool(responder));
  }

  /** @type {import('./index.js').Node['onStatement']} */
  onStatement(name, responder) {
    this.#outside.tools.add(name, statementTool(responder));
  }

  /** @type {import('./index.js').Node['onRedis']} */
  onRedis(database, responder) {
    this.#outside.tools.addUnlisted(`${database}/redis`, redisTool(responder));
  }

  /** @type {import('./index.js').Node['onPrompt']} */
  onPrompt(model, ...responders) {
    this.#outside.models.add(model, responders);
  }

  /** @type {import('./index.js').Node['onEmbed']} */
  onEmbed(model, embed) {
    this.#outside.models.embedders.set(model, embed);
  }

  /** @type {import('./index.js').Node['onPromise']} */
  onPromise(name, content = '', options = {}) {
    const { after = 0 } = withOnly(['after'], options);
    this.#timeline.promises.set(name, { delayMs: milliseconds(after), content: toBytes(content) });
  }

  /** @param {number} number */
  cancelAtWait(number) {
    if (!this.#timeline.hasJournal || !Number.isInteger(number) || number < 1) {
      throw new RangeError('expected a number from 1, on a node with a journal');
    }
    this.#timeline.cancelledWait = number;
  }

  /** @param {string} id */
  entity(id) {
    checkEntityId(id);
    const entity = this.entities.get(id) ?? new Actor(this.#agent.conversations.declared);
    this.entities.set(id, entity);
    return entity;
  }

  /** @param {Message} received */
  #receiverOf({ entity }) {
    return entity === undefined ? this.#agent : this.entity(entity);
  }

  keys() {
    return sorted(this.kv.keys());
  }

  /** @param {Program} program @param {Message} received @param {{ delegated?: boolean }} [options] */
  deliver(program, received, { delegated = false } = {}) {
    return complete(this.#deliver(program, received, delegated));
  }

  /** @param {Program} program @param {Message} received @returns {Steps<Outgoing[]>} */
  *#deliver(program, received, delegated = false) {
    const { entity } = received;
    const isNew = entity !== undefined && !this.entities.has(entity);
    const actor = this.#receiverOf(received);
    if (actor.isBusy) throw new Error('an agent handles one message at a time: `await` the earlier `deliver`');
    actor.isBusy = true;
    try {
      return yield* this.#react(program, received, delegated);
    } catch (exception) {
      if (isNew) this.entities.delete(entity);
      throw exception;
    } finally {
      actor.isBusy = false;
    }
  }

  /** @param {Program} program @param {Message} received @param {boolean} delegated @returns {Steps<Outgoing[]>} */
  *#react(program, received, delegated) {
    const actor = this.#receiverOf(received);
    const conversations = actor.conversations.copy();
    const { conversationId: conversation, sender: peer, protocol, performative: act } = received;
    if (!isPart(received) && received.topic === undefined) {
      conversations.step({ conversation, peer, protocol, act, isSent: false });
    }
    // All fields are compared, because the messages of `message` share one id by default.
    const earlier = this.#failed.find((failed) => isDeepStrictEqual(failed.received, received));
    this.#failed = this.#failed.filter((failed) => failed !== earlier);
    const stored = earlier?.stored ?? [];
    const reaction = this.#reaction(received, actor.kv, { delegated, stored });
    try {
      yield* reaction.run(program);
    } catch (exception) {
      // A node retries a durable message after a fault. After an error it is a dead letter, unless it is no run and an
      // agent receives that error.
      const isDurable = received.delivery === 'at-least-once';
      const isRetried = isDurable && !(exception instanceof ContractError);
      const isDeadLetter = isDurable && (this.#timeline.hasJournal || !isAnsweredToAgent(received));
      if (isRetried || isDeadLetter) this.#failed.push({ received, delegated, stored });
      if (!isRetried) {
        actor.conversations.end(conversation, peer);
        actor.pending = actor.pending.without(received);
      }
      throw exception;
    }
    actor.kv = reaction.kv;
    actor.pending = reaction.timers;
    actor.topics = reaction.topics;
    actor.conversations = conversations;
    const sent = reaction.sent.filter((message) => !isDeletion(message) && this.#route(message, received));
    if (received.entity !== undefined && reaction.sent.some(isDeletion)) this.entities.delete(received.entity);
    this.sent.push(...sent);
    return sent;
  }

  /** @param {Program} program */
  redeliver(program) {
    const failed = this.#failed.at(-1);
    if (!failed) throw new Error('no message to repeat: only a durable message is retried or becomes a dead letter');
    return this.deliver(program, failed.received, { delegated: failed.delegated });
  }

  /** @param {number} duration @param {Program} program */
  advance(duration, program) {
    return complete(this.#advance(duration, program));
  }

  /** @param {number} duration @param {Program} program @returns {Steps<Outgoing[]>} */
  *#advance(duration, program) {
    const endMs = this.#timeline.nowMs + milliseconds(duration);
    /** @type {Outgoing[]} */
    const sent = [];
    let simultaneous = 0;
    for (let timer; (timer = this.#firstDue(endMs));) {
      simultaneous = timer.dueMs > this.#timeline.nowMs ? 1 : simultaneous + 1;
      if (simultaneous > TIMERS_MAX) throw new Error(`timer \`${timer.message.timer}\` is set without delay endlessly`);
      this.#timeline.nowMs = Math.max(this.#timeline.nowMs, timer.dueMs);
      sent.push(...(yield* this.#deliver(program, timer.message)));
    }
    this.#timeline.nowMs = Math.max(this.#timeline.nowMs, endMs);
    return sent;
  }

  /** The earliest due timer of the agent and its entities. @param {number} timeMs */
  #firstDue(timeMs) {
    const due = [this.#agent, ...this.entities.values()].flatMap(({ pending }) => pending.firstDue(timeMs) ?? []);
    return due.sort((left, right) => left.dueMs - right.dueMs).at(0);
  }

  /** @param {Program} program @param {number} from */
  migrate(program, from) {
    return complete(this.#migrate(program, from));
  }

  /** @param {Program} program @param {number} from @returns {Steps<number>} */
  *#migrate(program, from) {
    const to = agentOf(program).stateFormat;
    if (!(from >= 1 && from < to)) {
      const hint = 'pass the whole module if it exports `stateFormat`';
      throw new RangeError(`no migration from format ${from} to the program's format ${to}; ${hint}`);
    }
    const formats = JSON.stringify({ from, to });
    const results = [yield* this.#runSteps(program, formats, 'acme/agent', this.#agent)];
    for (const [id, actor] of this.entities) {
      results.push(yield* this.#runSteps(program, formats, `acme/agent/${id}`, actor));
    }
    for (const { actor, kv } of results) actor.kv = kv;
    return results.reduce((sum, { steps }) => sum + steps, 0);
  }

  /** @param {Program} program @param {string} formats @param {string} receiver @param {Actor} actor */
  *#runSteps(program, formats, receiver, actor) {
    let [kv, content] = [actor.kv, formats];
    for (let steps = 1; steps <= STEPS_MAX; steps++) {
      const request = message(content, 'request', { sender: 'node', receiver, contentType: MIGRATE_CONTENT_TYPE });
      const reaction = this.#reaction(request, kv, { isMigration: true });
      yield* reaction.run(program);
      const [reply] = reaction.sent;
      kv = reaction.kv;
      if (reply.performative === 'inform') return { actor, kv, steps };
      content = `${formats}\n${reply.text}`;
    }
    throw new Error(`the migration is unfinished after ${STEPS_MAX} steps`);
  }

  /**
   * @param {Message} received
   * @param {Map<string, Uint8Array>} kv
   * @param {{ delegated?: boolean, stored?: StoredCall[], isMigration?: boolean }} options
   */
  #reaction(received, kv, { delegated = false, stored = [], isMigration = false }) {
    this.calls = [];
    const draft = {
      kv: new Map(kv),
      timers: this.#receiverOf(received).pending.without(received),
      topics: this.#receiverOf(received).topics.copy(),
      calls: new Calls(this.#responders, this.asked, received, stored),
      authority: new Authority(this.calls, this.rule, delegated),
      outside: this.#outside,
      timeline: this.#timeline,
    };
    return new Reaction(this, received, draft, isMigration);
  }

  /**
   * Whether the message is legal in its conversation. A refusal does not undo the reaction.
   * @param {Outgoing} message
   * @param {Message} cause
   */
  #route(message, cause) {
    if (isPart(message) || isPublication(message)) return true;
    const conversation = message.conversationId ?? cause.conversationId;
    const peer = addressOf(message.receiver, cause.receiver);
    const isApart = conversation !== cause.conversationId || message.protocol === 'none';
    const inherited = !isApart && peer === cause.sender ? cause.protocol : undefined;
    const protocol = message.protocol === 'none' ? undefined : (message.protocol ?? inherited);
    const act = message.performative;
    try {
      this.#receiverOf(cause).conversations.step({ conversation, peer, protocol, act, isSent: true, isApart });
      return true;
    } catch (refusal) {
      if (!(refusal instanceof Refused)) throw refusal;
      this.refused.push({ message, reason: refusal.message });
      this.log.push(`node: ${act} to ${peer} was refused: illegal-act: ${refusal.message}`);
      return false;
    }
  }
}

/** Whether an agent receives an error of the reaction. @param {Message} message */
const isAnsweredToAgent = ({ sender, timer, schedule, topic }) =>
  !sender.startsWith('operator:') && (timer ?? schedule ?? topic) === undefined;

/** @param {Outgoing} message */
const isPublication = ({ receiver }) => receiver.startsWith(TOPIC_RECEIVER);

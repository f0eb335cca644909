// The calls of the agent under test: scripted replies, and the stored replies of a durable message.

import { isDeepStrictEqual } from 'node:util';

import { CallError, ContractError } from '../src/errors.js';
import { outgoing, splitAddress } from '../src/messages.js';
import { addressOf, copyOf, message, newId } from './messages.js';

/** Waiting agents in one chain of calls, as on a node. */
const DEPTH_MAX = 16;

/** The kinds of refusals and timeouts. A node stores these only with a later durable call, which may depend on them. */
const UNANSWERED = [
  'denied',
  'not-accepted',
  'unknown-receiver',
  'stopped',
  'busy',
  'too-large',
  'quota',
  'invalid',
  'cycle',
  'too-deep',
  'no-reply',
  'unreachable',
  'reply-refused',
];

/** The agents that wait for a reply. More than one if a responder delivers to another fake node. @type {string[]} */
const chain = [];

/** The errors that `ask` threw. One that leaves a responder is an error of the receiver. @type {WeakSet<CallError>} */
const thrown = new WeakSet();

export class Diverged extends Error {
  name = 'Diverged';
}

/**
 * @typedef {import('../index.js').Message} Message
 * @typedef {import('../index.js').Outgoing} Outgoing
 * @typedef {import('./index.js').Responder} Responder
 *
 * A durable call: the fields that a repeated reaction must repeat, and the result.
 * @typedef {{ request: unknown[], result: Message | CallError }} StoredCall
 */

/** The calls of one reaction. */
export class Calls {
  /** The number of durable calls so far. */
  #count = 0;
  /** @type {Diverged | undefined} */
  #divergence;

  /**
   * @param {Map<string, Responder>} responders
   * @param {Outgoing[]} asked
   * @param {Message} cause
   * @param {StoredCall[]} stored The calls of earlier reactions to the same message. New ones are appended.
   */
  constructor(responders, asked, cause, stored) {
    this.responders = responders;
    this.asked = asked;
    this.cause = cause;
    this.stored = stored;
    while (isUnanswered(stored.at(-1)?.result)) stored.pop();
  }

  /** The reply to a request. `admit` throws if a node would not send it. @param {Outgoing} request @param {() => void} admit */
  ask(request, admit) {
    this.checkDivergence();
    const result = this.#refusal(request, admit) ?? this.#result(copyOf(request));
    if (!(result instanceof CallError)) return { ...result, content: new Uint8Array(result.content) };
    const error = new CallError(result.kind, result.reason);
    thrown.add(error);
    throw error;
  }

  /** Throws if a call differed from the stored one. A node ends the program then, so catching the error does not help. */
  checkDivergence() {
    if (this.#divergence) throw this.#divergence;
  }

  /** Throws if a successful reaction left stored replies unused. */
  checkComplete() {
    if (this.#count < this.stored.length) {
      throw new Diverged(`the reaction made ${this.#count} of its ${this.stored.length} stored calls`);
    }
  }

  /** @param {Outgoing} request @param {() => void} admit */
  #refusal({ receiver }, admit) {
    const { agent } = splitAddress(receiver);
    if (agent === 'node' || agent.includes(':')) return new CallError('invalid', `\`${receiver}\` is no agent`);
    const waiting = [...chain, this.cause.receiver];
    const address = addressOf(receiver, this.cause.receiver);
    if (waiting.includes(address)) return new CallError('cycle', [...waiting, address].join(' → '));
    if (waiting.length > DEPTH_MAX) return new CallError('too-deep', `more than ${DEPTH_MAX} agents wait`);
    try {
      admit();
      return undefined;
    } catch (error) {
      if (!(error instanceof ContractError)) throw error;
      return error instanceof CallError ? error : new CallError(error.tag, error.message);
    }
  }

  /** The stored result of a request, or a new one. @param {Outgoing} request */
  #result(request) {
    const { cause } = this;
    const delivered = message(new Uint8Array(request.content), request.performative, {
      id: newId(),
      sender: cause.receiver,
      receiver: addressOf(request.receiver, cause.receiver),
      conversationId: request.conversationId ?? cause.conversationId,
      protocol: request.protocol === 'none' ? undefined : request.protocol,
      replyWith: newId(),
      inReplyTo: request.inReplyTo,
      contentType: request.contentType,
      delivery: request.delivery ?? cause.delivery,
    });
    const { receiver, performative, conversationId, contentType, delivery } = delivered;
    const fields = [receiver, performative, conversationId, contentType, request.content];
    const isDurable = cause.delivery === 'at-least-once' && delivery === 'at-least-once';
    const stored = isDurable ? this.stored[this.#count] : undefined;
    if (stored && !isDeepStrictEqual(stored.request, fields)) {
      throw (this.#divergence = new Diverged(`call ${this.#count + 1} differs from the stored call`));
    }
    if (!stored) this.asked.push(request);
    const result = stored?.result ?? this.#respond(delivered);
    if (isDurable) this.stored[this.#count++] = { request: fields, result };
    return result;
  }

  /** @param {Message} request @returns {Message | CallError} */
  #respond(request) {
    const { sender, receiver } = request;
    const covering = [receiver, splitAddress(receiver).agent];
    const [, responder] = [...this.responders].findLast(([name]) => covering.includes(addressOf(name, sender))) ?? [];
    if (responder === undefined) return new CallError('unknown-receiver', `unknown agent \`${receiver}\``);
    chain.push(sender);
    try {
      return replyIn(typeof responder === 'function' ? responder(request) : responder, request);
    } catch (error) {
      if (error instanceof CallError && !thrown.has(error)) return error;
      if (error instanceof ContractError) return new CallError('agent-error', error.message);
      throw error;
    } finally {
      chain.pop();
    }
  }
}

/** @param {Message | CallError | undefined} result */
const isUnanswered = (result) => result instanceof CallError && UNANSWERED.includes(result.kind);

/** The reply among the answers of a responder. @param {import('./index.js').Response} response @param {Message} request */
function replyIn(response, request) {
  if (response instanceof CallError) return response;
  const isContent = typeof response === 'string' || response instanceof Uint8Array;
  const answers = outgoing(isContent ? request.reply('inform', response) : response);
  const reply = answers.find((answer) => answer.inReplyTo === request.replyToken && answer.performative !== 'agree');
  if (!reply) return new CallError('no-reply', `\`${request.receiver}\` did not reply`);
  return message(new Uint8Array(reply.content), reply.performative, {
    id: newId(),
    sender: request.receiver,
    receiver: request.sender,
    conversationId: request.conversationId,
    protocol: reply.protocol === 'none' ? undefined : reply.protocol,
    replyWith: reply.replyWith,
    inReplyTo: reply.inReplyTo,
    contentType: reply.contentType,
    delivery: reply.delivery ?? request.delivery,
  });
}

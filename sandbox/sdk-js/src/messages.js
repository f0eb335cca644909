// The messages that an agent receives and sends.

import { decode, encode, nameOf, toBytes, toOptions, toText } from './text.js';

/** @typedef {import('../index.js').Performative} Performative */

export const HEALTH_CONTENT_TYPE = 'application/vnd.caxton.health+json';
export const MIGRATE_CONTENT_TYPE = 'application/vnd.caxton.migrate+json';
export const DELETE_ENTITY_CONTENT_TYPE = 'application/vnd.caxton.delete-entity';

// The `replyWith` of a part, and the prefixes of those that name a timer, a schedule and a topic.
export const PART_MARK = 'caxton:part';
export const TIMER_MARK = 'caxton:timer:';
export const SCHEDULE_MARK = 'caxton:schedule:';
export const TOPIC_MARK = 'caxton:topic:';

/** The prefix of a receiver that is a topic. */
export const TOPIC_RECEIVER = 'topic:';

/** The node reads a `replyBy` up to this as a duration from now. */
export const YEAR_MS = 365 * 24 * 60 * 60 * 1000;

const PERFORMATIVES = [
  'request',
  'query',
  'inform',
  'propose',
  'accept-proposal',
  'reject-proposal',
  'cfp',
  'agree',
  'refuse',
  'failure',
  'not-understood',
  'subscribe',
  'cancel',
];
const ANSWERS = ['inform', 'propose', 'agree', 'refuse', 'failure', 'not-understood'];
const DELIVERIES = ['at-most-once', 'at-least-once'];
const TEXTS = /** @type {const} */ ([
  'contentType',
  'conversationId',
  'protocol',
  'replyWith',
  'inReplyTo',
  'delivery',
]);
const OPTIONS = [...TEXTS, 'replyWithin'];

export class Outgoing {
  /**
   * @param {Performative} performative
   * @param {string} receiver
   * @param {string | Uint8Array} [content]
   * @param {import('../index.js').OutgoingOptions} [options]
   */
  constructor(performative, receiver, content = '', options = {}) {
    if (!PERFORMATIVES.includes(performative)) {
      throw new TypeError(`unknown performative \`${performative}\`; expected one of ${PERFORMATIVES.join(', ')}`);
    }
    const unknown = Object.keys(toOptions(options)).find((name) => !OPTIONS.includes(name));
    if (unknown) throw new TypeError(`unknown option \`${unknown}\`; expected one of ${OPTIONS.join(', ')}`);
    TEXTS.forEach((name) => toText(options[name] ?? '', name));
    if (options.delivery && !DELIVERIES.includes(options.delivery)) {
      throw new TypeError(`unknown delivery \`${options.delivery}\`; expected one of ${DELIVERIES.join(', ')}`);
    }
    this.performative = performative;
    this.receiver = toText(receiver, 'receiver');
    this.content = toBytes(content);
    this.contentType = options.contentType ?? 'text/plain';
    this.conversationId = options.conversationId;
    /** @type {string | undefined} */
    this.protocol = options.protocol;
    this.replyWith = options.replyWith;
    this.inReplyTo = options.inReplyTo;
    this.replyBy = options.replyWithin === undefined ? undefined : Math.min(milliseconds(options.replyWithin), YEAR_MS);
    this.delivery = options.delivery;
  }

  get text() {
    return decode(this.content);
  }
}

export class Message {
  /** @param {import('../index.js').Received} fields */
  constructor(fields) {
    this.id = fields.id;
    this.performative = fields.performative;
    this.sender = fields.sender;
    this.receiver = fields.receiver;
    this.conversationId = fields.conversationId;
    this.protocol = fields.protocol ?? undefined;
    this.replyWith = fields.replyWith ?? undefined;
    this.inReplyTo = fields.inReplyTo ?? undefined;
    this.replyBy = fields.replyBy ?? undefined;
    this.contentType = fields.contentType;
    this.content = fields.content;
    this.delivery = fields.delivery;
  }

  get text() {
    return decode(this.content);
  }

  get replyToken() {
    return this.replyWith ?? this.id;
  }

  get isAnswer() {
    return ANSWERS.includes(this.performative);
  }

  // SECURITY: any sender can choose a `replyWith`, so only the node's names a timer or a schedule.
  get timer() {
    return this.sender === 'node' ? nameAfter(TIMER_MARK, this.replyWith) : undefined;
  }

  get schedule() {
    return this.sender === 'node' ? nameAfter(SCHEDULE_MARK, this.replyWith) : undefined;
  }

  get entity() {
    return splitAddress(this.receiver).id;
  }

  get senderEntity() {
    return splitAddress(this.sender).id;
  }

  /** @param {string} agent @param {string} id */
  entityAddress(agent, id) {
    const full = toText(agent, 'agent').includes('/') ? agent : `${this.receiver.split('/')[0]}/${agent}`;
    return `${splitAddress(full).agent}/${toText(id, 'id')}`;
  }

  get topic() {
    return nameAfter(TOPIC_MARK, this.replyWith);
  }

  /**
   * @param {Performative} performative
   * @param {string | Uint8Array} [content]
   * @param {import('../index.js').ReplyOptions} [options]
   */
  reply(performative, content = '', options = {}) {
    const answer = new Outgoing(performative, this.sender, content, {
      ...toOptions(options),
      inReplyTo: this.replyToken,
    });
    answer.protocol ??= this.protocol;
    return answer;
  }

  /** @param {string | Uint8Array} content @param {import('../index.js').ContentOptions} [options] */
  part(content, options = {}) {
    return this.reply('agree', content, { ...toOptions(options), replyWith: PART_MARK });
  }

  /** @param {string} reason */
  notUnderstood(reason) {
    const isSilent = this.sender === 'node' || ['not-understood', 'failure'].includes(this.performative);
    return isSilent ? [] : [this.reply('not-understood', reason)];
  }

  /** @param {string} part */
  subConversation(part) {
    return subConversation(this.conversationId, part);
  }
}

/**
 * Splits `tenant/agent/ID` into `tenant/agent` and the id, which can contain slashes. Other addresses have no id.
 * @param {string} address
 */
export function splitAddress(address) {
  const parts = address.split('/');
  return { agent: parts.slice(0, 2).join('/'), id: parts.length > 2 ? parts.slice(2).join('/') : undefined };
}

/** @param {string} mark @param {string | undefined} label */
const nameAfter = (mark, label) => (label?.startsWith(mark) ? label.slice(mark.length) : undefined);

/**
 * A 128-bit FNV-1a hash of both texts as an id: a prefix and 26 digits of Crockford's base 32.
 * @param {string} parent
 * @param {string} part
 */
export function subConversation(parent, part) {
  const prime = 2n ** 88n + 0x13bn;
  let hash = 0x6c62272e07bb014262b821756295c58dn;
  for (const byte of [...encode(parent), 0, ...encode(part)]) {
    hash = BigInt.asUintN(128, (hash ^ BigInt(byte)) * prime);
  }
  let digits = '';
  for (let shift = 125n; shift >= 0n; shift -= 5n) {
    digits += '0123456789abcdefghjkmnpqrstvwxyz'[Number((hash >> shift) & 31n)];
  }
  return `cnv_${digits}`;
}

/**
 * A duration, rounded up to a whole number.
 * @param {number} duration
 */
export function milliseconds(duration) {
  if (typeof duration !== 'number') throw new TypeError(`expected a duration in milliseconds, not ${nameOf(duration)}`);
  if (!(duration >= 0)) throw new RangeError(`expected a duration in milliseconds, not ${duration}`);
  return Math.min(Math.ceil(duration), Number.MAX_SAFE_INTEGER);
}

/**
 * What an agent returned, as an array of messages.
 * @param {unknown} returned
 * @returns {Outgoing[]}
 */
export function outgoing(returned) {
  if (returned === undefined || returned === null) return [];
  const messages = Array.isArray(returned) ? returned : [returned];
  const wrong = messages.find((message) => !(message instanceof Outgoing));
  if (messages.some((message) => !(message instanceof Outgoing))) {
    throw new TypeError(`an agent returns messages such as \`message.reply(…)\`, not ${nameOf(wrong)}`);
  }
  return messages.map(checked);
}

/**
 * A message whose texts an import accepts. A program may have changed them since the constructor checked them.
 * @param {Outgoing} message
 */
export function checked(message) {
  toText(message.receiver, 'receiver');
  TEXTS.forEach((name) => toText(message[name] ?? '', name));
  return message;
}

// A node's default limits, and its checks of keys and messages.

import { Invalid, Quota } from '../src/errors.js';
import { DELETE_ENTITY_CONTENT_TYPE, PART_MARK, TOPIC_RECEIVER, splitAddress } from '../src/messages.js';
import { encode } from '../src/text.js';
import { PROTOCOLS } from './conversations.js';

const KEY_BYTES_MAX = 256;
export const MESSAGE_BYTES_MAX = 256 << 10;
export const MESSAGES_MAX = 100;
export const SENT_BYTES_MAX = 1 << 20;
const LABEL_BYTES_MAX = 128;
const ENTITY_BYTES_MAX = 256;

/** The default limits that a journal raises. @param {boolean} hasJournal */
export const limitsOf = (hasJournal) =>
  hasJournal
    ? { valueBytes: 8 << 20, writeBytes: 16 << 20, hostCalls: 100_000, externalCalls: 1000, waitMs: 900_000 }
    : { valueBytes: 64 << 10, writeBytes: 1 << 20, hostCalls: 10_000, externalCalls: 100, waitMs: 60_000 };

const CONVERSATION = /^cnv_[0-7][0-9a-hjkmnp-tv-z]{25}$/;
const NAME = '[a-z0-9][a-z0-9-]{1,62}[a-z0-9]';
const RECEIVER = new RegExp(`^(node|operator:.+|(${NAME}/)?${NAME})$`);
/** The wildcard, white space at an end, line separators, overrides of the direction, and the byte order mark. */
const FORBIDDEN_IN_ID = /^\*$|^\s|\s$|[\u2028-\u202e\u2066-\u2069\ufeff]/;
const TOPIC = /^[a-z0-9][a-z0-9._-]{0,63}$/;
const CONTENT_TYPE = /^(?=.{1,127}$)[\w!#$%&'*+.^`|~-]+\/[\w!#$%&'*+.^`|~-]+ *(;[ -~]*)?$/;

/** Byte order, which is not that of UTF-16. @param {string} left @param {string} right */
export const compare = (left, right) => Buffer.compare(encode(left), encode(right));

/** @param {Iterable<string>} texts */
export const sorted = (texts) => [...texts].sort(compare);

/**
 * One page of a listing.
 * @param {Iterable<string>} names
 * @param {string} prefix
 * @param {string | undefined} startAfter
 * @param {number} limit
 */
export function pageOf(names, prefix, startAfter, limit) {
  const matching = sorted(names).filter((name) => name.startsWith(prefix));
  const start = startAfter === undefined ? 0 : matching.findIndex((name) => compare(name, startAfter) > 0);
  return start < 0 ? [] : matching.slice(start, start + limit);
}

/** @param {string} limit @param {number} value @param {number} max */
export function checkLimit(limit, value, max) {
  if (value > max) throw new Quota(`limit \`${limit}\` exceeded: ${value}, allowed are ${max}`);
}

/** @param {string} key */
export function checkKey(key) {
  if (key === '') throw new Invalid('a key must not be empty');
  if (encode(key).length > KEY_BYTES_MAX) throw new Quota(`a key is larger than ${KEY_BYTES_MAX} bytes`);
  if (key.startsWith('\x01')) throw new Invalid('keys that start with U+0001 are reserved for the runtime');
}

/** @param {string} topic */
export function checkTopic(topic) {
  if (!TOPIC.test(topic)) {
    throw new Invalid(`topic \`${topic}\`: expected 1 to 64 of \`a-z 0-9 . _ -\`, the first a letter or digit`);
  }
}

/** @param {string} id */
export function checkEntityId(id) {
  if (!isLabel(id, ENTITY_BYTES_MAX) || FORBIDDEN_IN_ID.test(id)) {
    throw new Invalid(
      'entity id: expected 1 to 256 bytes without control characters or white space at the ends, and not `*`',
    );
  }
}

/** @param {import('../index.js').Outgoing} message */
export const isDeletion = ({ performative, receiver, contentType }) =>
  performative === 'request' && receiver === 'node' && contentType === DELETE_ENTITY_CONTENT_TYPE;

/** @param {string} contentType */
export function checkContentType(contentType) {
  if (!CONTENT_TYPE.test(contentType)) throw new Invalid('content-type: expected `type/subtype` of at most 127 bytes');
}

/** Whether a text has 1 to `bytesMax` bytes and no control characters. @param {string} text @param {number} bytesMax */
export const isLabel = (text, bytesMax) => /^[^\p{Cc}]+$/u.test(text) && encode(text).length <= bytesMax;

/** @param {{ performative: string, replyWith?: string }} message */
export const isPart = ({ performative, replyWith }) => performative === 'agree' && replyWith === PART_MARK;

/**
 * The checks of a node that do not depend on rights.
 * @param {import('../index.js').Outgoing} message
 * @param {import('../index.js').Message} cause
 */
export function checkMessage(message, cause) {
  const { receiver, conversationId, protocol, contentType, content, replyWith, inReplyTo } = message;
  if (receiver === 'node' && isPart(message)) {
    throw new Invalid(
      'a part cannot go to `node`: keep the sender and the reply token of the request, and address it to these',
    );
  }
  if (isDeletion(message) && cause.entity === undefined) throw new Invalid('only an entity can delete itself');
  const { agent, id } = splitAddress(receiver);
  if (id !== undefined) checkEntityId(id);
  if (receiver.startsWith(TOPIC_RECEIVER)) checkTopic(receiver.slice(TOPIC_RECEIVER.length));
  else if (receiver !== cause.sender && !RECEIVER.test(agent)) {
    throw new Invalid(`receiver: \`${receiver}\` is no \`agent\`, \`tenant/agent[/ID]\` or \`operator:name\``);
  }
  if (conversationId !== undefined && conversationId !== cause.conversationId && !CONVERSATION.test(conversationId)) {
    throw new Invalid(`conversation-id: \`${conversationId}\` is no id; \`subConversation\` makes one`);
  }
  if (protocol !== undefined && ![...PROTOCOLS, 'none'].includes(protocol)) {
    throw new Invalid(`protocol: unknown protocol \`${protocol}\`; expected one of ${PROTOCOLS.join(', ')}, none`);
  }
  checkContentType(contentType);
  if (content.length > MESSAGE_BYTES_MAX) throw new Quota(`content: larger than ${MESSAGE_BYTES_MAX} bytes`);
  for (const label of [replyWith, inReplyTo]) {
    if (label !== undefined && !isLabel(label, LABEL_BYTES_MAX)) {
      throw new Invalid(`reply-with, in-reply-to: expected 1 to ${LABEL_BYTES_MAX} bytes without control characters`);
    }
  }
}

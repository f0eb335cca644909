// Messages as a node delivers them.

import { Message, Outgoing, SCHEDULE_MARK, TOPIC_MARK, subConversation } from '../src/messages.js';
import { toBytes } from '../src/text.js';
import { checkTopic } from './limits.js';

/** @type {typeof import('./index.js').message} */
export function message(content = '', performative = 'request', fields = {}) {
  return new Message({
    id: newId(),
    sender: 'acme/tester',
    receiver: 'acme/agent',
    conversationId: 'cnv_00000000000000000000000001',
    contentType: 'text/plain',
    delivery: performative === 'query' ? 'at-most-once' : 'at-least-once',
    ...fields,
    performative,
    content: toBytes(content),
  });
}

/** @type {typeof import('./index.js').schedule} */
export function schedule(name, time = new Date()) {
  const text = time.toISOString().replace(/\.\d+Z$/, 'Z');
  return message(text, 'inform', {
    sender: 'node',
    conversationId: subConversation(name, text),
    replyWith: SCHEDULE_MARK + name,
  });
}

/** @type {typeof import('./index.js').publication} */
export function publication(topic, content = '', fields = {}) {
  checkTopic(topic);
  return message(content, 'inform', { ...fields, replyWith: TOPIC_MARK + topic });
}

let ids = 1;

/** An id that no other message has. */
export const newId = () => `msg_1${String(ids++).padStart(25, '0')}`;

/** A receiver with its tenant, which is that of `agent` by default. @param {string} receiver @param {string} agent */
export const addressOf = (receiver, agent) =>
  /[/:]/.test(receiver) || receiver === 'node' ? receiver : `${agent.split('/')[0]}/${receiver}`;

/** @param {import('../index.js').Outgoing} message @returns {Outgoing} */
export const copyOf = (message) =>
  Object.assign(Object.create(Outgoing.prototype), message, { content: new Uint8Array(toBytes(message.content)) });

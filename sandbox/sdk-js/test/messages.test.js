// Messages, replies, ids and UTF-8.

import assert from 'node:assert/strict';
import { test } from 'node:test';

import { Outgoing, decode, encode, subConversation } from 'caxton';
import { message } from 'caxton/fake';

test('sub-conversation gives the same id in every language', () => {
  assert.equal(subConversation('cnv_1', 'a'), 'cnv_5fe49hjn2fyy6v29m7xrjbtkq9');
  assert.equal(subConversation('cnv_1', 'Grüße'), 'cnv_470d2c0xtn0sq313xvazfhvngx');
  assert.notEqual(subConversation('cnv_1', 'b'), subConversation('cnv_', '1b'));
  assert.equal(message().subConversation('a'), subConversation(message().conversationId, 'a'));
});

test('reply goes to the sender with protocol and label', () => {
  const received = message('?', 'cfp', { protocol: 'contract-net', sender: 'acme/buyer', replyWith: 'mark' });
  const answer = received.reply('propose', '12 €', { replyWithin: 1499.5 });
  assert.deepEqual([answer.receiver, answer.protocol, answer.inReplyTo], ['acme/buyer', 'contract-net', 'mark']);
  assert.deepEqual([answer.performative, answer.text, answer.replyBy], ['propose', '12 €', 1500]);
  assert.equal(message('', 'request', { id: 'msg_9' }).reply('inform').inReplyTo, 'msg_9');
});

test('error is never answered with not-understood', () => {
  assert.deepEqual(
    message('?')
      .notUnderstood('why')
      .map((answer) => answer.text),
    ['why'],
  );
  for (const silent of [
    message('', 'failure'),
    message('', 'not-understood'),
    message('', 'request', { sender: 'node' }),
  ]) {
    assert.deepEqual(silent.notUnderstood('why'), []);
  }
});

test('timeout is at most a year, and wrong words are reported', () => {
  const year = 365 * 24 * 60 * 60 * 1000;
  assert.equal(new Outgoing('request', 'billing', '', { replyWithin: 3 * year }).replyBy, year);
  assert.throws(() => new Outgoing('request', 'billing', '', { replyWithin: -1 }), /duration/);
  for (const replyWithin of /** @type {any[]} */ ([new Date(), null, '5'])) {
    assert.throws(() => new Outgoing('request', 'billing', '', { replyWithin }), TypeError);
  }
  const wrong = /** @type {any} */ (message());
  assert.throws(() => wrong.reply('infrom'), /unknown performative `infrom`/);
  assert.throws(() => wrong.reply('inform', { price: 3 }), /JSON\.stringify/);
  assert.throws(() => wrong.reply('inform', '', { replyBy: 3 }), /unknown option `replyBy`/);
  assert.throws(() => wrong.reply('inform', '', { contentType: 5 }), /contentType: expected a string, not number/);
  assert.throws(() => wrong.reply('inform', '', { delivery: 'once' }), /unknown delivery `once`/);
  assert.throws(() => new Outgoing('inform', wrong.nobody), /receiver: expected a string, not undefined/);
});

test('text is converted as the Encoding Standard says', () => {
  const [encoder, decoder] = [new TextEncoder(), new TextDecoder('utf-8', { ignoreBOM: true })];
  for (const text of ['', 'Grüße €😀', '\ufeffBOM', 'lone \ud800 surrogate', 'x'.repeat(10_000)]) {
    assert.deepEqual(encode(text), encoder.encode(text));
    assert.equal(decode(encode(text)), decoder.decode(encoder.encode(text)));
  }
  // Bytes that start, continue and break characters, in every order of four.
  const bytes = [0x41, 0x80, 0x8f, 0x90, 0x9f, 0xa0, 0xbf, 0xc1, 0xc2, 0xe0, 0xe1, 0xed, 0xf0, 0xf1, 0xf4, 0xf5];
  for (let number = 0; number < 16 ** 4; number++) {
    const some = Uint8Array.from([12, 8, 4, 0], (shift) => bytes[(number >> shift) & 15]);
    assert.equal(decode(some), decoder.decode(some), String(some));
  }
  assert.equal(decode(undefined), '');
});

test('reply can leave the protocol', () => {
  const received = message('?', 'cfp', { protocol: 'contract-net' });
  assert.equal(received.reply('inform', 'news', { protocol: 'none' }).protocol, 'none');
});

test('each message has its own id', () => assert.notEqual(message().id, message().id));

// Topics and replies in parts on the fake node.

import assert from 'node:assert/strict';
import { test } from 'node:test';

import { Invalid, Outgoing, Quota, publish, subscribe, unsubscribe } from 'caxton';
import { Node, message, publication } from 'caxton/fake';

test('publication is an inform to its topic, outside of protocols', () => {
  const node = new Node({ protocols: ['request'] });
  node.deliver((received) => {
    publish('orders.eu', 'pen', { delivery: 'at-least-once' });
    return [new Outgoing('agree', 'topic:orders'), received.reply('inform')];
  }, message());
  assert.deepEqual(
    node.published.map(({ performative, receiver, text, delivery }) => [performative, receiver, text, delivery]),
    [
      ['inform', 'topic:orders.eu', 'pen', 'at-least-once'],
      ['agree', 'topic:orders', '', undefined],
    ],
  );
});

test('copy names its topic and its publisher', () => {
  const copy = publication('orders', 'pen', { sender: 'acme/shop' });
  assert.deepEqual([copy.topic, copy.sender, copy.text, message().topic], ['orders', 'acme/shop', 'pen', undefined]);
});

test('subscriptions change only with a successful reaction', () => {
  const node = new Node({ topics: ['orders'] });
  node.deliver(() => ['b', 'a', 'a', 'orders'].forEach((topic) => subscribe(topic)), message());
  node.deliver(() => ['b', 'unknown'].forEach((topic) => unsubscribe(topic)), message());
  const fails = () => {
    subscribe('c');
    publish('c');
    unsubscribe('a');
    unsubscribe('orders');
  };
  assert.throws(() => node.deliver(fails, message()), /`orders` belongs to the deployment/);
  assert.deepEqual([node.subscriptions, node.published], [['a', 'orders'], []]);
});

test('topic names and their number are limited', () => {
  const node = new Node();
  for (const topic of ['', 'Orders', '.a', 'a/b', 'a\n', 'a'.repeat(65)]) {
    for (const call of [publish, subscribe, unsubscribe]) {
      assert.throws(() => node.deliver(() => void call(topic), message()), Invalid);
    }
  }
  node.deliver(() => {
    for (let n = 0; n <= 64; n++) subscribe(`t${n % 64}`);
  }, message());
  assert.throws(() => node.deliver(() => subscribe('more'), message()), Quota);
});

test('parts precede the reply, outside of protocols', () => {
  const node = new Node({ protocols: ['request'] });
  const sent = node.deliver(
    (received) => [received.part('a'), received.part('b'), received.reply('inform', 'c')],
    message('', 'request', { replyWith: 'r1' }),
  );
  assert.deepEqual(
    sent.map(({ performative, text, inReplyTo, replyWith }) => [performative, text, inReplyTo, replyWith]),
    [
      ['agree', 'a', 'r1', 'caxton:part'],
      ['agree', 'b', 'r1', 'caxton:part'],
      ['inform', 'c', 'r1', undefined],
    ],
  );
  assert.equal(
    node.deliver((part) => part.reply('inform'), message('a', 'agree', { replyWith: 'caxton:part' })).length,
    1,
  );
});

// Entities on the fake node.

import assert from 'node:assert/strict';
import { test } from 'node:test';

import {
  Denied,
  Failed,
  Invalid,
  Outgoing,
  after,
  ask,
  decode,
  deleteEntity,
  encode,
  kv,
  subscribe,
  unsubscribe,
} from 'caxton';
import { Node, Refused, message } from 'caxton/fake';

const to = (/** @type {string} */ id) => message('', 'request', { receiver: `acme/agent/${id}` });
const counts = () => kv.set('n', `${decode(kv.get('n'))}I`);

function deletes() {
  deleteEntity();
  counts();
  return new Outgoing('inform', 'audit');
}

test('the id is the rest of an address', () => {
  assert.deepEqual([to('a/b:ü').entity, to('a').senderEntity, message().entity], ['a/b:ü', undefined, undefined]);
  for (const agent of ['chat', 'acme/chat', 'acme/chat/x/y']) {
    assert.equal(to('a').entityAddress(agent, 'bob'), 'acme/chat/bob');
  }
});

test('ids are checked as on a node', () => {
  const node = new Node();
  for (const id of ['a', 'a b/c:@"', '**', 'é'.repeat(128)]) {
    node.deliver(() => new Outgoing('inform', `acme/chat/${id}`), to(id));
  }
  for (const id of ['', '*', ' a', 'a\u00a0', 'a\nb', 'a\u202eb', 'é'.repeat(129)]) {
    assert.throws(() => node.deliver(() => new Outgoing('inform', `acme/chat/${id}`), message()), Invalid);
    assert.throws(() => node.deliver(counts, to(id)), Invalid);
  }
});

test('an entity has its own keys and timers until it deletes itself', () => {
  const node = new Node();
  for (const id of ['a', 'b', 'c']) node.deliver(() => after(1, 'tick'), to(id));
  const fails = () => {
    deleteEntity();
    throw new Failed('no');
  };
  assert.throws(() => node.deliver(fails, to('a')), Failed);
  assert.throws(() => node.deliver(deletes, message()), /only an entity/);
  assert.equal(node.deliver(deletes, to('b')).length, 1);
  assert.deepEqual([node.timers.length, node.entity('a').timers.length], [0, 1]);
  node.advance(1, counts);
  const values = [...node.entities].map(([id, entity]) => id + decode(entity.kv.get('n')));
  assert.deepEqual([values, node.keys()], [['aI', 'cI'], []]);
});

test('an entity has its own conversations', () => {
  const node = new Node({ protocols: ['request'] });
  node.deliver(counts, to('a'));
  node.deliver(deletes, to('b'));
  node.deliver(counts, to('b'));
  assert.throws(() => node.deliver(counts, to('a')), Refused);
});

test('an entity calls others', () => {
  const node = new Node();
  node.onAsk('agent', 'yes');
  node.deliver(() => {
    assert.equal(ask('acme/agent/urn:7').senderEntity, 'urn:7');
    assert.throws(() => ask('acme/agent/a'), { kind: 'cycle' });
  }, to('a'));
});

test('an entity has its own subscriptions until it deletes itself', () => {
  const node = new Node({ topics: ['news', 'sport'] });
  const ids = ['a', 'b', 'c'];
  for (const id of ids) node.deliver(() => subscribe('news'), to(id));
  assert.throws(() => node.deliver(() => ['news', '!'].forEach(unsubscribe), to('a')), Invalid);
  node.deliver(() => unsubscribe('news'), to('b'));
  node.deliver(deletes, to('c'));
  const topics = ids.map((id) => node.entity(id).subscriptions);
  assert.deepEqual([node.subscriptions, ...topics], [['news', 'sport'], ['news'], [], []]);
});

test('an entity whose first reaction fails is not kept', () => {
  const node = new Node();
  assert.throws(() => node.deliver(() => subscribe('!'), to('a')), Invalid);
  assert.equal(node.entities.size, 0);
});

test('a migration covers entities and cannot delete them', () => {
  const node = new Node();
  node.entity('a').kv.set('n', encode('I'));
  assert.throws(() => node.migrate({ handle: counts, stateFormat: 2, migrate: deleteEntity }, 1), Denied);
  assert.equal(node.migrate({ handle: counts, stateFormat: 2, migrate: counts }, 1), 2);
  assert.equal(decode(node.entity('a').kv.get('n')), 'II');
});

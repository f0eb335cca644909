// Timers and schedules on the fake node.

import assert from 'node:assert/strict';
import { test } from 'node:test';

import { Failed, Invalid, Outgoing, Quota, after, at, cancelTimer, kv, subConversation, timers } from 'caxton';
import { Node, message, publication, schedule } from 'caxton/fake';

/** @typedef {import('caxton').Message} Message */

/** A node at the Unix epoch after one reaction. @param {() => void} program */
function nodeAfter(program, received = message()) {
  const node = new Node({ now: new Date(0) });
  node.deliver(program, received);
  return node;
}

const reports = (/** @type {Message} */ received) => new Outgoing('inform', 'audit', received.timer);

test('timers arrive when they are due, by time and then by name', () => {
  const node = nodeAfter(() => {
    after(1, 'late');
    after(2000, 'late');
    at(new Date(1000), 'second');
    after(999.5, 'also-second');
    at(-5, 'past');
    after(1, 'cancelled');
    assert.deepEqual([cancelTimer('cancelled'), cancelTimer('cancelled')], [true, false]);
    assert.deepEqual([cancelTimer(''), cancelTimer('a'.repeat(200))], [false, false]);
  });
  const names = (/** @type {number} */ duration) => node.advance(duration, reports).map(({ text }) => text);
  assert.deepEqual(names(1999), ['past', 'also-second', 'second']);
  assert.deepEqual([node.timers, node.now], [[{ name: 'late', due: new Date(2000) }], new Date(1999)]);
  assert.deepEqual([names(1), node.timers], [['late'], []]);
});

test('timer is a durable inform in its conversation, and is not listed in its own reaction', () => {
  const conversationId = subConversation('a', 'b');
  const node = nodeAfter(
    () => after(5, 'a:b', '{}', { contentType: 'a/b' }),
    message('', 'request', { conversationId }),
  );
  /** @type {unknown[]} */
  const seen = [];
  node.advance(5, (got) => {
    seen.push(got.performative, got.sender, got.delivery, got.conversationId, got.timer, got.contentType, got.text);
    seen.push(timers());
  });
  assert.deepEqual(seen, ['inform', 'node', 'at-least-once', conversationId, 'a:b', 'a/b', '{}', []]);
});

test('timer that sets itself repeats from its due time', () => {
  const node = nodeAfter(() => after(10, 'tick'));
  assert.equal(node.advance(35, (received) => (after(10, 'tick'), reports(received))).length, 3);
  assert.deepEqual(node.timers, [{ name: 'tick', due: new Date(40) }]);
  assert.throws(() => node.advance(5, () => after(0, 'tick')), /`tick` is set without delay/);
});

test('failed reaction changes no timers, and its own timer stays only after a fault', () => {
  const node = nodeAfter(() => ['first', 'second'].forEach((name) => after(5, name)));
  const failsWith = (/** @type {Error} */ error) => () => {
    cancelTimer('second');
    after(1, 'new');
    throw error;
  };
  assert.throws(() => node.advance(9, failsWith(new RangeError())), RangeError);
  assert.deepEqual([node.timers.map(({ name }) => name), node.now], [['first', 'second'], new Date(5)]);
  assert.throws(() => node.redeliver(failsWith(new Failed())), Failed);
  assert.deepEqual(node.timers, [{ name: 'second', due: new Date(5) }]);
});

test('timers are listed beyond one page, up to their limit', () => {
  const node = new Node();
  for (const prefix of ['a', 'b']) {
    node.deliver(() => {
      for (let n = 0; n < 5000; n++) after(1, `${prefix}/${n}`);
    }, message());
  }
  const counts = (/** @type {Message} */ received) => {
    after(2, 'a/0');
    assert.throws(() => after(1, 'more'), Quota);
    return received.reply('inform', String(new Set(timers('b/').map(({ name }) => name)).size));
  };
  assert.equal(node.deliver(counts, message())[0].text, '5000');
});

test('wrong timers are refused', () => {
  const wrong = /** @type {[() => void, any][]} */ ([
    [() => after(1, ''), Invalid],
    [() => after(1, 'é'.repeat(51)), Invalid],
    [() => after(1, 'a\n'), Invalid],
    [() => after(1, 'a', '', { contentType: 'text' }), Invalid],
    [() => at(new Date('9999-12-30T22:00:00.001Z'), 'a'), /before 30 December 9999, 22:00 UTC/],
    [() => after(1, 'a', new Uint8Array((8 << 20) + 1)), Quota],
    [() => after(-1, 'a'), RangeError],
    [() => at(new Date('never'), 'a'), RangeError],
    [() => at(/** @type {any} */ ('2030-01-01'), 'a'), TypeError],
    [() => after(1, 'a', '', /** @type {any} */ ({ type: 'a/b' })), TypeError],
  ]);
  for (const [program, error] of wrong) assert.throws(() => nodeAfter(program), error);
  assert.equal(nodeAfter(() => at(new Date('9999-12-30T22:00:00Z'), 'é'.repeat(50))).timers.length, 1);
});

test('only the node names a timer or a schedule', () => {
  const nightly = schedule('nightly', new Date('2030-01-02T02:30:00Z'));
  assert.deepEqual([nightly.schedule, nightly.timer, nightly.text], ['nightly', undefined, '2030-01-02T02:30:00Z']);
  assert.equal(message('', 'inform', { replyWith: 'caxton:timer:a' }).timer, undefined);
  assert.equal(message('', 'inform', { replyWith: 'caxton:schedule:a' }).schedule, undefined);
});

test('timers count towards the writes of a reaction', () => {
  const content = new Uint8Array(960_000);
  nodeAfter(() => {
    for (let n = 0; n < 17; n++) after(1, 'a', content);
    assert.throws(() => after(1, 'a', content), /`kv_write_bytes`/);
    assert.throws(() => kv.set('a', content), /`kv_write_bytes`/);
  });
});

test('part cannot answer a timer', () => {
  const node = nodeAfter(() => after(1, 'a'));
  assert.throws(() => node.advance(1, (timer) => timer.part('1')), { name: 'Invalid', message: /cannot go to `node`/ });
});

test('error for a timer, a schedule or a durable publication makes a dead letter that can be replayed', () => {
  const fails = () => {
    throw new Failed();
  };
  const node = new Node({ journal: false });
  node.deliver(() => after(1, 'a'), message());
  assert.throws(() => node.advance(1, fails), Failed);
  assert.deepEqual([node.timers, node.redeliver(reports)[0].text], [[], 'a']);
  for (const received of [schedule('nightly'), publication('news')]) {
    assert.throws(() => node.deliver(fails, received), Failed);
    assert.equal(node.redeliver(reports).length, 1);
  }
  assert.throws(() => node.deliver(fails, publication('news', '', { delivery: 'at-most-once' })), Failed);
  assert.throws(() => node.redeliver(reports), /no message to repeat/);
});

// Agents on the fake node: reactions, keys, errors and the log.

import assert from 'node:assert/strict';
import { test } from 'node:test';

import { HEALTH_CONTENT_TYPE, Invalid, Outgoing, Quota, decode, env, find, kv, log, send } from 'caxton';
import { Node, message } from 'caxton/fake';

import { console } from '../src/logs.js';

/** @typedef {import('caxton').Message} Message */

test('function and object handle messages', () => {
  const greet = (/** @type {Message} */ received) => received.reply('inform', `hello ${received.text}`);
  for (const program of [greet, { handle: greet }]) {
    assert.deepEqual(
      new Node().deliver(program, message('you')).map((answer) => answer.text),
      ['hello you'],
    );
  }
  assert.deepEqual(
    new Node().deliver(() => {}, message()),
    [],
  );
});

test('health probe is answered before the agent is called', () => {
  const broken = () => assert.fail('called');
  const [answer] = new Node().deliver(broken, message('', 'query', { contentType: HEALTH_CONTENT_TYPE }));
  assert.deepEqual([answer.performative, answer.text], ['inform', '{"status":"ok"}']);
  assert.deepEqual(new Node().deliver(broken, message('', 'inform', { contentType: HEALTH_CONTENT_TYPE })), []);
});

test('failed reaction leaves no keys and no messages', () => {
  const node = new Node();
  node.kv.set('old', new Uint8Array());
  const fails = (/** @type {Message} */ received) => {
    kv.set('new', '1');
    kv.delete('old');
    send(received.reply('inform'));
    kv.set('large', new Uint8Array((64 << 10) + 1));
  };
  assert.throws(() => node.deliver(fails, message()), Quota);
  assert.deepEqual([node.keys(), node.sent, node.log], [['old'], [], []]);
});

test('exception is logged with file, line and caller', () => {
  const [, line] = /:(\d+):\d+\)?$/.exec(new Error().stack?.split('\n')[1] ?? '') ?? [];
  function price() {
    throw new RangeError('sold out');
  }
  function sells() {
    price();
  }
  const node = new Node();
  assert.throws(() => node.deliver(sells, message()), RangeError);
  const file = /\S*program\.test\.js/.exec(node.log[0])?.[0];
  const [at, from] = [`${file}:${Number(line) + 2} in price`, `${file}:${Number(line) + 5} in sells`];
  assert.ok(node.log[0].startsWith(`error: RangeError: sold out at ${at}, called from ${from}`), node.log[0]);
});

test('keys are listed by prefix in byte order beyond one page', () => {
  const node = new Node();
  for (let number = 0; number < 2500; number++) node.kv.set(`order/${number}`, new Uint8Array());
  const counts = (/** @type {Message} */ received) => {
    kv.set('\u{1f600}', 'after');
    kv.set('\uff00', 'before');
    return received.reply(
      'inform',
      `${kv.keys('order/').length} ${new Set(kv.keys()).size} ${decode(kv.get('\uff00'))}`,
    );
  };
  assert.equal(node.deliver(counts, message())[0].text, '2500 2502 before');
  assert.deepEqual(node.keys().slice(-2), ['\uff00', '\u{1f600}']);
});

test('environment and services are those of the node', () => {
  const node = new Node({ environment: { CURRENCY: 'EUR' }, services: { bank: ['acme/b', 'acme/a'] } });
  const looks = (/** @type {Message} */ received) => {
    log.warn('looking');
    return received.reply('inform', `${env.CURRENCY} ${env.NONE} ${Object.keys(env)} ${find('bank')}`);
  };
  assert.equal(node.deliver(looks, message())[0].text, 'EUR undefined CURRENCY acme/a,acme/b');
  assert.deepEqual(node.log, ['warn: looking']);
});

test('misuse is reported with its cause', () => {
  assert.throws(() => kv.get('k'), /no message is being handled/);
  const deliver = (/** @type {any} */ program) => new Node().deliver(program, message());
  assert.throws(() => deliver(() => 'hello'), /message\.reply.*not string/);
  assert.throws(() => deliver(async () => {}), /async/);
  assert.throws(() => deliver({}), /an agent is a function/);
  assert.throws(
    () => deliver((/** @type {Message} */ received) => Array(101).fill(received.reply('inform'))),
    /100 messages/,
  );
  const options = /** @type {[any, RegExp][]} */ ([
    [{ conversationId: 'thread' }, /subConversation/],
    [{ protocol: 'chat' }, /unknown protocol/],
    [{ contentType: 'text' }, /content-type/],
    [{ replyWith: '' }, /reply-with/],
  ]);
  for (const [wrong, text] of options) {
    assert.throws(
      () => deliver(() => new Outgoing('inform', 'billing', '', wrong)),
      (error) => error instanceof Invalid && text.test(error.message),
    );
  }
  assert.throws(() => deliver(() => new Outgoing('inform', 'Billing')), /receiver/);
});

test('promise fails its reaction', () => {
  async function record() {
    await null;
    kv.set('money', '5');
  }
  async function check() {
    throw new Error('not valid');
  }
  for (const start of [record, check, () => Promise.resolve().then(record), () => Promise.reject(new Error('no'))]) {
    const node = new Node();
    const forgets = (/** @type {Message} */ received) => {
      kv.set('asked', '1');
      start();
      return received.reply('inform', 'ok');
    };
    assert.throws(() => node.deliver(forgets, message()), /cannot use `async` or promises/);
    assert.match(node.log[0], /^error: TypeError: .* at \S*program\.test\.js:\d+.* in forgets/);
    assert.deepEqual([node.keys(), node.sent], [[], []]);
    assert.equal(node.deliver((received) => received.reply('inform'), message()).length, 1);
  }
});

/** The log of a reaction that may fail. @param {() => void} program */
function logOf(program) {
  const node = new Node();
  try {
    node.deliver(program, message());
  } catch {
    // The log has the exception.
  }
  return node.log;
}

test('every value can be logged', () => {
  const shared = { a: 1 };
  const cycle = { twice: [shared, shared], map: new Map() };
  cycle.map.set('up', cycle);
  const logs = () => {
    console.log({ total: 5n }, null, undefined, Symbol('s'));
    console.log(cycle);
    console.warn({ toJSON: () => assert.fail('unprintable') });
    log.info(Object.create(null));
    log.info(shared);
    log.info('😀😀'.slice(0, 3));
  };
  assert.deepEqual(logOf(logs), [
    'info: {"total":"5n"} null undefined Symbol(s)',
    'info: {"twice":[{"a":1},{"a":1}],"map":[["up","[circular]"]]}',
    'warn: [unprintable]',
    'info: {}',
    'info: {"a":1}',
    'info: 😀\ufffd',
  ]);
  const [line] = logOf(() => console.error('failed:', new RangeError('sold out')));
  assert.match(line, /^error: failed: RangeError: sold out at \S*program\.test\.js:\d+/);
});

test('exception is logged with its class and the line that threw', () => {
  class ShopError extends Error {}
  class OutOfStock extends ShopError {}
  const error = new OutOfStock('pen');
  // The stack as QuickJS writes it.
  error.stack = '    at ShopError (shop.js:1:1)\n    at OutOfStock (shop.js:2:1)\n    at sell (shop.js:9:3)\n';
  const sells = () => {
    throw error;
  };
  assert.deepEqual(logOf(sells), ['error: OutOfStock: pen at shop.js:9 in sell']);
  error.name = 'SoldOut';
  assert.deepEqual(logOf(sells), ['error: SoldOut: pen at shop.js:9 in sell']);
});

test('exception is logged with its causes', () => {
  const cause = new RangeError('sold out', { cause: { item: 'pen' } });
  const orders = () => {
    throw new Error('no order', { cause });
  };
  assert.match(logOf(orders)[0], /no order at .*; caused by RangeError: sold out at .*; caused by {"item":"pen"}$/);
  cause.cause = cause;
  assert.equal(logOf(orders)[0].split('; caused by ').length, 4);
});

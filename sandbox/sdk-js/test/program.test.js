// Agents on the fake node: reactions, keys, errors and the log.

import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { test } from 'node:test';
import { fileURLToPath } from 'node:url';

import { HEALTH_CONTENT_TYPE, Invalid, Outgoing, Quota, authority, decode, env, find, kv, log, send } from 'caxton';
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
    kv.set('large', new Uint8Array((8 << 20) + 1));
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
  assert.throws(() => deliver({}), /an agent is a function/);
  assert.throws(() => deliver(class Shop {}), /cannot be a class: export an instance/);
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

test('last write of each key counts towards the limit of a reaction', () => {
  const node = new Node({ journal: false });
  const writes = (/** @type {Message} */ received) => {
    for (let n = 0; n < 40; n++) kv.set(`m${n % Number(received.text)}`, new Uint8Array(60000));
  };
  const text = 'limit `kv_write_bytes` exceeded: 1080044, allowed are 1048576';
  assert.throws(() => node.deliver(writes, message('18')), new Quota(text));
  node.deliver(writes, message('17'));
  assert.equal(node.keys().length, 17);
});

test('too many calls fail the reaction even if the agent catches the error', () => {
  const node = new Node({ journal: false });
  const reads = (/** @type {Message} */ received) => {
    log.info('reading');
    try {
      for (let n = 1; n < Number(received.text); n++) kv.get('k');
    } catch {
      // A node has ended the program by now.
    }
    return received.reply('inform');
  };
  const text = 'limit `host_calls` exceeded: 10001, allowed are 10000';
  assert.throws(() => node.deliver(reads, message('10500')), new Quota(text));
  assert.equal(node.deliver(reads, message('10000')).length, 1);
});

test('values and messages are copied on their way to and from the node', () => {
  const node = new Node();
  const changes = (/** @type {Message} */ received) => {
    const bytes = Buffer.from('abc');
    const answer = received.reply('inform', bytes);
    kv.set('k', bytes);
    send(answer);
    answer.receiver = 'other';
    for (const changed of [bytes, kv.get('k'), received.content]) changed?.fill(0);
  };
  const request = message('asked');
  const [sent] = node.deliver(changes, request);
  assert.deepEqual([decode(node.kv.get('k')), sent.text], ['abc', 'abc']);
  assert.deepEqual([sent.receiver, request.text], ['acme/tester', 'asked']);
});

test('lone surrogate is an exception with its place, and a replacement character in the log', () => {
  const cut = '😀😀'.slice(0, 3);
  const changed = () => Object.assign(new Outgoing('inform', 'billing'), { replyWith: cut });
  const programs = [
    () => kv.get(cut),
    () => kv.set(cut, ''),
    () => kv.delete(cut),
    () => kv.keys(cut),
    () => find(cut),
    () => new Outgoing('inform', `operator:${cut}`),
    () => new Outgoing('inform', 'billing', '', { replyWith: cut }),
    () => send(changed()),
    () => authority.narrow({ rights: [cut] }),
    () => authority.delegate(cut, {}),
  ];
  for (const program of programs) {
    assert.match(logOf(program)[0], /^error: TypeError: \w+: half of a surrogate pair .* at \S*program\.test\.js:\d+/);
  }
  assert.match(logOf(changed)[0], /^error: TypeError: replyWith: half of a surrogate pair at index 2/);
  assert.match(logOf(() => assert.fail(cut))[0], /😀\ufffd at /);
});

test('console replaces format specifiers', () => {
  const logs = () => {
    console.log('%s %d %i %f %o %O %j 100%% %c%x', 'a', '1.5', 2.7, '3.5 m', { b: 1 }, [2], 'c', 'color: red', 'more');
    console.log('%d %d %s %s', Symbol('s'), 5n, '%s');
    console.log('100%%');
  };
  assert.deepEqual(logOf(logs), [
    'info: a 1.5 2 3.5 {"b":1} [2] "c" 100% %x more',
    'info: NaN 5n %s %s',
    'info: 100%%',
  ]);
});

test('console has every standard method', () => {
  const names = `assert clear count countReset debug dir dirxml error group groupCollapsed groupEnd info log table time
    timeEnd timeLog trace warn`.split(/\s+/);
  for (const values of [[], [Symbol('s')], [Object.create(null), null]]) {
    for (const name of names) new Node().deliver(() => Reflect.get(console, name)(...values), message());
  }
  const logs = () => {
    console.assert(true, 'holds');
    console.assert(false, '%d left', 3);
    console.count('a');
    console.count('a');
    console.time('b');
    console.timeEnd('b');
    console.timeEnd('b');
  };
  assert.deepEqual(
    logOf(logs).map((line) => line.replace(/\d+ ms/, '0 ms')),
    ['error: Assertion failed: 3 left', 'info: a: 1', 'info: a: 2', 'info: b: 0 ms', 'warn: unknown timer `b`'],
  );
});

test('build command prints its usage on request', () => {
  const command = fileURLToPath(new URL('../build.js', import.meta.url));
  assert.match(execFileSync(process.execPath, [command, '--help'], { encoding: 'utf8' }), /^usage: caxton-build/);
});

// The format of keys, and migrations on the fake node.

import assert from 'node:assert/strict';
import { test } from 'node:test';

import { Failed, HEALTH_CONTENT_TYPE, after, ask, decode, encode, kv, publish, subscribe } from 'caxton';
import { Node, message } from 'caxton/fake';

const MIGRATE = 'application/vnd.caxton.migrate+json';

const handle = (/** @type {import('caxton').Message} */ received) => received.reply('refuse', 'handled');
const version = (/** @type {import('caxton').Migrate | undefined} */ migrate) => ({ handle, stateFormat: 3, migrate });

/** @param {import('caxton').Program} program */
const healthOf = (program) =>
  new Node().deliver(program, message('', 'query', { contentType: HEALTH_CONTENT_TYPE }))[0].text;

test('health answer declares a format above 1', () => {
  assert.equal(healthOf(version(undefined)), '{"status":"ok","state_format":3}');
  assert.equal(healthOf({ handle, stateFormat: 1 }), '{"status":"ok"}');
  for (const stateFormat of [0, 1.5, 2 ** 32, /** @type {any} */ ('2')]) {
    assert.throws(() => healthOf({ handle, stateFormat }), /stateFormat: expected a whole number/);
  }
});

test('migration without a format is refused', () => {
  assert.throws(() => healthOf({ handle, migrate: () => undefined }), /`migrate` would never run/);
});

test('module declares its format and migration as exports', async () => {
  const source = 'export default () => {}; export const stateFormat = 2; export function migrate() {}';
  const module = await import(`data:text/javascript,${source}`);
  assert.equal(new Node().migrate(module, 1), 1);
  assert.throws(() => new Node().migrate(module.default, 1), /pass the whole module/);
});

test('step is answered with its cursor and the content type of migrations', () => {
  const program = version((from, cursor) => (cursor === 'end' ? undefined : `${from} ${cursor}`));
  const step = (/** @type {string} */ cursor, sender = 'node') => {
    const request = message(`{"from":2,"to":3}${cursor}`, 'request', { sender, contentType: MIGRATE });
    const [{ performative, text, contentType }] = new Node().deliver(program, request);
    return [performative, text, contentType];
  };
  assert.deepEqual(step(''), ['agree', '2 undefined', MIGRATE]);
  assert.deepEqual(step('\né\nb'), ['agree', '2 é\nb', MIGRATE]);
  assert.deepEqual(step('\nend'), ['inform', '', MIGRATE]);
  assert.deepEqual(step('', 'acme/mallory'), ['refuse', 'handled', 'text/plain']);
});

test('keys are adopted only after the last step', () => {
  const program = version((_, cursor) => {
    const [key] = kv.page('', cursor, 1);
    if (key) kv.set(key, String(BigInt(decode(kv.get(key))) * 100n));
    return key;
  });
  const node = new Node();
  node.kv.set('a', encode('1')).set('b', encode('broken'));
  assert.throws(() => node.migrate(program, 1), SyntaxError);
  node.kv.set('b', encode('2'));
  assert.equal(node.migrate(program, 1), 3);
  assert.deepEqual([[...node.kv.values()].map(decode), node.sent], [['100', '200'], []]);
});

test('wrong migrations fail with their cause', () => {
  const migrate = (/** @type {any} */ step) => () => new Node().migrate(version(step), 1);
  assert.throws(migrate(undefined), new Failed('the program has no `migrate` to convert its keys from format 1 to 3'));
  assert.throws(
    migrate(() => ''),
    /1 to 1024 bytes, not 0/,
  );
  assert.throws(
    migrate(() => 'é'.repeat(513)),
    /1 to 1024 bytes, not 1026/,
  );
  assert.throws(
    migrate(() => 5),
    /expected a string, not number/,
  );
  assert.throws(
    migrate(() => 'again'),
    /unfinished after 10000 steps/,
  );
  for (const effect of [() => publish('a'), () => subscribe('a'), () => after(1, 'a'), () => ask('stock')]) {
    assert.throws(migrate(effect), /may change only keys/);
  }
});

test('page has the keys after its cursor, 1,000 at most', () => {
  const node = new Node();
  for (let n = 1000; n < 2100; n++) node.kv.set(`a/${n}`, encode(''));
  node.kv.set('b', encode(''));
  node.deliver(() => {
    assert.deepEqual(kv.page('a/', undefined, 2), ['a/1000', 'a/1001']);
    assert.deepEqual([kv.page('a/', 'a/2098', 5), kv.page('a/', 'a/2099', 5)], [['a/2099'], []]);
    assert.equal(kv.page('', undefined, 2 ** 32).length, 1000);
    for (const limit of [-1, 1.5, NaN]) assert.throws(() => kv.page('', undefined, limit), RangeError);
  }, message());
});

// Tasks on the fake node.

import assert from 'node:assert/strict';
import { test } from 'node:test';

import { CallError, Quota, after, decode, kv, tasks } from 'caxton';
import { Node, Stuck, message } from 'caxton/fake';

import { current } from '../src/host.js';
import { requestOf } from '../src/http.js';
import { promptOf } from '../src/models.js';

const API = 'https://api.example.com';
const DAY = 86_400_000;

function scripted() {
  const node = new Node({ now: new Date(0) });
  node.onAsk('stock', '3');
  node.onFetch(API, 'page');
  node.onPrompt('chat', 'a b');
  node.onTool('shop/price', '12');
  return node;
}

/** @template T @param {() => T} program */
function run(program, node = scripted()) {
  /** @type {T[]} */
  const values = [];
  node.deliver(() => void values.push(program()), message('', 'request', { delivery: 'at-least-once' }));
  return values[0];
}

test('all has the results in the order of its arguments', () =>
  run(() => {
    const stock = tasks.ask('stock');
    const [chat, price] = [tasks.complete('chat', 'hi'), tasks.callTool('shop/price')];
    const [slept, page, ...rest] = tasks.all(tasks.sleep(DAY), tasks.fetch(API), stock, stock, chat, price);
    assert.deepEqual([slept, page.text(), ...rest.map(({ text }) => text)], [undefined, 'page', '3', '3', 'a b', '12']);
    stock.cancel();
    assert.deepEqual([stock.wait().text, tasks.all()], ['3', []]);
  }));

test('first is the earliest and leaves the others open', () => {
  for (const days of [1, 3]) {
    const node = scripted();
    node.onPromise('paid', 'yes', { after: days * DAY });
    run(() => {
      const paid = tasks.promise('paid');
      assert.match(paid.url, /\/promises\//);
      assert.equal(tasks.first(paid, tasks.sleepUntil(2 * DAY)) === paid, days === 1);
      assert.equal(decode(paid.wait()), 'yes');
    }, node);
    assert.equal(node.now.getTime(), days * DAY);
  }
});

test('failure is thrown without waiting for other tasks', () => {
  /** @type {[() => any, RegExp][]} */
  const cases = [
    [() => tasks.ask('nobody'), /CallError: unknown-receiver/],
    [() => tasks.fetch('https://other.example'), /FetchError: denied/],
    [() => tasks.complete('other', 'hi'), /ModelError: denied/],
    [() => tasks.callTool('shop/other'), /Denied: tool/],
    [() => tasks.promise('a b'), /CallError: invalid/],
    [() => Array.from({ length: 256 }, () => tasks.sleep(1)), /CallError: quota/],
    [() => Array.from({ length: 17 }, () => tasks.callTool('shop/price')), /Quota: 16 tasks/],
    [() => [tasks.sleep(1)], /separate arguments/],
    [tasks.first, /at least one/],
  ];
  for (const [start, error] of cases) assert.throws(() => run(() => tasks.all(tasks.promise('never'), start())), error);
});

test('unresolved promise fails the test even if caught', () => {
  assert.throws(() => run(() => assert.throws(() => tasks.promise('paid').wait())), Stuck);
});

test('cancellation fails open tasks of one run, and later calls are made', () => {
  const node = scripted();
  node.cancelAtWait(2);
  run(() => {
    const later = tasks.sleep(DAY);
    tasks.sleep(1).wait();
    assert.throws(() => tasks.first(tasks.promise('paid'), tasks.sleep(DAY)), tasks.isCancelled);
    assert.throws(() => later.wait(), tasks.isCancelled);
    assert.equal(tasks.ask('stock').wait().text, '3');
  }, node);
  run(() => tasks.all(tasks.sleep(1), tasks.sleep(2)), node);
  assert.ok(!tasks.isCancelled(new CallError('agent-error', 'cancelled: by another')));
  assert.throws(() => new Node({ journal: false }).cancelAtWait(1), /with a journal/);
});

test('cancelled task fails and frees its place', () =>
  run(() => {
    for (let count = 0; count < 17; count++) {
      const task = tasks.callTool('shop/price');
      task.cancel();
      assert.throws(() => task.wait(), tasks.isCancelled);
    }
  }));

test('task belongs to its reaction', () => {
  const task = run(() => tasks.sleep(1));
  task.cancel();
  assert.throws(() => run(() => task.wait()), /another reaction/);
});

test('promises, long sleeps and durable requests need a run', () => {
  for (const start of [() => tasks.promise('paid'), () => tasks.sleep(60_001), () => tasks.ask('stock')]) {
    assert.throws(() => run(() => void start(), new Node({ journal: false })), /needs a run/);
  }
  const once = message('', 'request', { delivery: 'at-most-once' });
  assert.throws(() => scripted().deliver(() => void tasks.promise('paid'), once), /needs a run/);
});

test('journal raises the limits', () =>
  run(() => {
    kv.set('history', new Uint8Array(8 << 20));
    for (let count = 0; count < 101; count++) tasks.fetch(API).wait();
    assert.throws(() => kv.set('history', new Uint8Array((8 << 20) + 1)), Quota);
  }));

test('advance does not undo a sleep', () => {
  const node = scripted();
  run(() => after(0, 'wake'), node);
  node.advance(1, () => tasks.sleep(DAY).wait());
  assert.equal(node.now.getTime(), DAY);
});

test('host carries the events of streams', () =>
  run(() => {
    const host = current().tasks;
    const tags = (/** @type {number} */ id) => Array.from({ length: 4 }, () => host.waitAny([id])[1].tag).join(' ');
    assert.equal(tags(host.start({ tag: 'fetch-stream', val: requestOf(API) })), 'head data end failed');
    const prompt = promptOf('chat', 'hi');
    assert.equal(tags(host.start({ tag: 'complete-stream', val: prompt })), 'text text completion failed');
  }));

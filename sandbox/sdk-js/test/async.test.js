import assert from 'node:assert/strict';
import { test } from 'node:test';

import { Node, Stuck, message } from '../fake/index.js';
import { FetchError, Invalid, after, decode, kv, tasks } from '../index.js';
import { TextDecoder as ProgramDecoder } from '../src/web/encoding.js';

const URL = 'https://shop.example/';
const DAY = 86_400_000;
const sleep = (/** @type {number} */ delay) => new Promise((resolve) => setTimeout(resolve, delay));

/** The result of a function that runs in a reaction. @param {Node} node @param {() => Promise<unknown>} run */
async function resultOf(node, run, received = message()) {
  let result;
  await node.deliver(async () => void (result = await run()), received);
  return result;
}

test('async handler commits when its promise is fulfilled, and rolls back when it is rejected', async () => {
  const node = new Node();
  const handle = async (/** @type {import('../index.js').Message} */ received) => {
    await sleep(1000);
    kv.set('last', received.text);
    if (received.text === 'wrong') throw new Invalid('no');
    return received.reply('inform', 'done');
  };
  assert.equal((await node.deliver(handle, message('right')))[0].text, 'done');
  await assert.rejects(node.deliver(handle, message('wrong')), Invalid);
  assert.equal(decode(node.kv.get('last')), 'right');
});

test('jobs that a handler does not await still run, and its timers do not', async () => {
  const node = new Node();
  await node.deliver(() => {
    void Promise.resolve().then(() => kv.set('job', ''));
    setTimeout(() => kv.set('timer', ''), 0);
  }, message());
  assert.deepEqual(node.keys(), ['job']);
});

test('timers fire in order in virtual time, unless they are cleared', async () => {
  const node = new Node({ now: new Date(0) });
  const fired = await resultOf(node, async () => {
    /** @type {string[]} */
    const names = [];
    const interval = setInterval(() => names.push('interval'), 400);
    for (const name of ['first', 'second']) setTimeout(() => names.push(name), 500);
    clearTimeout(setTimeout(() => names.push('cleared'), 500));
    await sleep(1000);
    clearInterval(interval);
    await sleep(1000);
    return names;
  });
  assert.deepEqual([fired, node.now.getTime()], [['interval', 'first', 'second', 'interval'], 2000]);
});

test('exception of a timer fails the reaction', async () => {
  const run = () => (setTimeout(() => assert.fail('in a timer'), 1), sleep(10));
  await assert.rejects(resultOf(new Node(), run), /in a timer/);
});

test('log has the first error of `Promise.any`', async () => {
  const node = new Node();
  await assert.rejects(
    resultOf(node, () => Promise.any(['inner', 'other'].map((text) => Promise.reject(new RangeError(text))))),
  );
  assert.match(node.log[0], /AggregateError.*caused by RangeError: inner/);
});

test('long timer needs a run only if nothing else can end the wait', async () => {
  const node = new Node();
  const once = message('', 'request', { delivery: 'at-most-once' });
  node.onFetch(URL, 'ok');
  const fetches = async () => (await fetch(URL, { signal: AbortSignal.timeout(DAY) })).text();
  assert.equal(await resultOf(node, fetches, once), 'ok');
  await assert.rejects(
    resultOf(node, () => sleep(DAY), once),
    /needs a run/,
  );
  await resultOf(node, () => sleep(DAY));
});

test('timers without delay do not starve a task', async () => {
  const node = new Node();
  node.onAsk('stock', 'pen');
  await resultOf(node, async () => {
    let isDone = false;
    void tasks.ask('stock').then(() => (isDone = true));
    for (let polls = 0; !isDone; await sleep(0)) assert.ok(polls++ < 10);
  });
});

test('tasks can be awaited, raced and waited for at once', async () => {
  const node = new Node();
  node.onPromise('paid', 'yes', { after: DAY });
  node.onPrompt('chat', { pieces: ['a', 'b'] });
  const results = await resultOf(node, async () => {
    const paid = tasks.promise('paid');
    const first = await Promise.race([paid, tasks.sleep(1000).then(() => 'timeout')]);
    const stream = tasks.stream('chat', 'hi');
    const pieces = [];
    for await (const piece of stream) pieces.push(piece);
    return [first, decode(paid.wait()), decode(await paid), pieces, stream.completion.text];
  });
  assert.deepEqual(results, ['timeout', 'yes', 'yes', ['a', 'b'], 'ab']);
});

test('wait for a promise that is not scripted is stuck', async () => {
  await assert.rejects(
    resultOf(new Node(), async () => tasks.promise('paid')),
    Stuck,
  );
});

test('fetch makes more requests than a reaction may have open, also if no body is read', async () => {
  const node = new Node();
  node.onFetch(`${URL}*`, (request) => request.url.slice(URL.length));
  const numbers = Array.from({ length: 40 }, (_, number) => String(number));
  const texts = await resultOf(node, async () => {
    for (const number of numbers) await fetch(URL + number);
    return Promise.all(numbers.map(async (number) => (await fetch(URL + number)).text()));
  });
  assert.deepEqual(texts, numbers);
});

test("failed fetch has the node's error as its cause, and an aborted one is not sent", async () => {
  const node = new Node();
  await assert.rejects(
    resultOf(node, () => fetch(URL)),
    ({ cause }) => cause instanceof FetchError && cause.kind === 'denied',
  );
  assert.match(node.log[0], /^error: TypeError: fetch failed.*caused by FetchError: denied/);
  await assert.rejects(
    resultOf(node, () => fetch(URL, { signal: AbortSignal.abort() })),
    { name: 'AbortError' },
  );
  assert.equal(node.fetched.length, 1);
});

test('retry of a library does not continue a cancelled run, and a compensation is made', async () => {
  const node = new Node();
  node.onFetch(`${URL}*`, 'ok');
  node.cancelAtWait(1);
  async function run() {
    try {
      await fetch(`${URL}order`).catch(() => fetch(`${URL}again`));
    } catch (error) {
      assert.ok(tasks.isCancelled(error));
      tasks.beginCompensation();
      await fetch(`${URL}undo`);
    }
  }
  await resultOf(node, run);
  assert.deepEqual(
    node.fetched.map(({ url }) => url.slice(URL.length)),
    ['order', 'undo'],
  );
});

test('cancellation that a program does not handle is no fault', async () => {
  const node = new Node();
  node.onFetch(URL, 'ok');
  for (const run of [() => fetch(URL), () => (setInterval(() => {}, 5), sleep(DAY))]) {
    node.cancelAtWait(1);
    await assert.rejects(resultOf(node, run), { kind: 'cancelled' });
  }
  assert.deepEqual(node.log, []);
});

test('nodes react concurrently, and one agent does not', async () => {
  const nodes = [new Node(), new Node()];
  const handle = async (/** @type {import('../index.js').Message} */ { text }) => (await sleep(1), kv.set(text, ''));
  const delivered = nodes.map((node, number) => node.deliver(handle, message(String(number))));
  assert.throws(() => nodes[0].deliver(handle, message()), /one message at a time/);
  await Promise.all(delivered);
  assert.deepEqual(
    nodes.map((node) => node.keys()),
    [['0'], ['1']],
  );
});

test('durable timers and migrations can be async', async () => {
  const node = new Node();
  const program = {
    stateFormat: 2,
    migrate: async (/** @type {number} */ _, /** @type {string | undefined} */ cursor) => (cursor ? undefined : 'next'),
    handle: async (/** @type {import('../index.js').Message} */ { timer }) =>
      timer ? kv.set(timer, '') : after(5, 'due'),
  };
  await node.deliver(program, message());
  await node.advance(5, program);
  assert.deepEqual([node.keys(), await node.migrate(program, 1)], [['due'], 2]);
});

test('decoder of a program agrees with that of Node.js for any chunks', () => {
  const bytes = Uint8Array.of(...new TextEncoder().encode('\ufeffa€😀\ufeff'), 0xe2, 0x82, 0x61, 0xff, 0xf0, 0x9f);
  for (let size = 1; size <= bytes.length; size++) {
    const [own, standard] = [new ProgramDecoder(), new TextDecoder()].map((decoder) => {
      let text = '';
      for (let at = 0; at < bytes.length; at += size)
        text += decoder.decode(bytes.slice(at, at + size), { stream: true });
      return text + decoder.decode();
    });
    assert.equal(own, standard);
  }
});

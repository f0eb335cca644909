import assert from 'node:assert/strict';
import { test } from 'node:test';

import { Node, message } from '../fake/index.js';
import { tasks } from '../index.js';

const URL = 'https://shop.example/';
const HOUR = 3_600_000;
const sleep = (delay) => new Promise((resolve) => setTimeout(resolve, delay));

/** Numbers below a bound, the same for the same seed. */
function chance(seed) {
  let state = seed + 1;
  return (bound) => (state = (state * 48_271) % 2_147_483_647) % bound;
}

/** Work that is open at the cancellation. */
const OPEN = [
  () => tasks.promise('never'),
  () => tasks.sleep(HOUR),
  () => fetch(`${URL}work`).then(() => tasks.sleep(HOUR)),
  () => sleep(HOUR),
  () => sleep(20).then(() => tasks.sleep(HOUR)),
  () => new Promise(() => setInterval(() => {}, 30)),
];
const STEPS = [
  (path) => fetch(URL + path),
  (path) => tasks.fetch(URL + path),
  (path) => sleep(50).then(() => fetch(URL + path)),
  (path) => sleep(2 * HOUR).then(() => fetch(URL + path)),
  (path) => tasks.sleep(10).then(() => fetch(URL + path, { signal: AbortSignal.timeout(HOUR) })),
];

test('compensation runs to its end, whichever tasks and timers were open', async () => {
  for (let seed = 0; seed < 300; seed++) {
    for (let wait = 1; wait <= 5; wait++) {
      const [node, next] = [new Node(), chance(seed)];
      const open = Array.from({ length: 1 + next(4) }, () => OPEN[next(OPEN.length)]);
      const steps = Array.from({ length: 1 + next(4) }, () => STEPS[next(STEPS.length)]);
      // It ends only with the cancellation.
      const goal = async () => {
        for (;;) await tasks.sleep(1);
      };
      open.splice(next(open.length + 1), 0, goal);
      node.onFetch(`${URL}*`, 'ok');
      node.cancelAtWait(wait);
      await node.deliver(async () => {
        const error = await Promise.race(open.map(async (start) => start())).catch((error) => error);
        assert.ok(tasks.isCancelled(error), `seed ${seed}: ${error}`);
        tasks.beginCompensation();
        for (const [number, step] of steps.entries()) await step(`undo-${number}`);
      }, message());
      const undone = node.fetched.filter(({ url }) => url.includes('undo'));
      assert.equal(undone.length, steps.length, `seed ${seed}, wait ${wait}`);
    }
  }
});

test('timer from before a cancellation does not fire during the compensation', async () => {
  const node = new Node();
  node.cancelAtWait(1);
  await node.deliver(async () => {
    setTimeout(() => assert.fail('the deadline has fired'), 100);
    await tasks.promise('shipped').catch(tasks.beginCompensation);
    await sleep(10);
    await sleep(HOUR);
  }, message());
});

test('cancellation is recognized among the errors of Promise.any, and a cycle of causes ends', async () => {
  const node = new Node();
  node.cancelAtWait(1);
  await node.deliver(async () => {
    const other = Promise.reject(new Error('other'));
    const error = await Promise.any([other, tasks.promise('a'), tasks.promise('b')]).catch((error) => error);
    assert.ok(tasks.isCancelled(new Error('wrapped', { cause: error })));
  }, message());
  const cycle = new Error('again');
  assert.ok(!tasks.isCancelled(Object.assign(cycle, { cause: cycle, errors: [cycle] })));
});

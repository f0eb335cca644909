// Seeded programs of tasks and timers, with a cancellation at each wait and a crash at each request.

import assert from 'node:assert/strict';
import { test } from 'node:test';

import { Node, message } from '../fake/index.js';
import { ask, tasks } from '../index.js';

const HOUR = 3_600_000;

/** Each starts work that ends so many milliseconds after the start of the run. */
const TASKS = [
  (delay) => tasks.sleep(delay),
  (delay, node) => tasks.sleepUntil(node.now.getTime() + delay),
  (_delay, _node, name) => tasks.promise(name),
];
const timer = (delay) => new Promise((resolve) => setTimeout(resolve, delay));

class Crash extends Error {}

/** Work with different times, in random order. */
function workOf(seed, kinds) {
  let state = seed * 7_919 + 1;
  const next = (bound) => (state = (state * 48_271) % 2_147_483_647) % bound;
  const hours = [1, 2, 3, 4, 5, 6];
  return Array.from({ length: 2 + next(4) }, () => {
    const [hour] = hours.splice(next(hours.length), 1);
    return { name: `ended-${hour}`, delay: hour * HOUR, start: kinds[next(kinds.length)] };
  });
}

// Both programs report the end of each work with a request, and compensate with two requests.

function blocking(work, node, request) {
  const open = new Map(work.map(({ name, delay, start }) => [start(delay, node, name), name]));
  try {
    while (open.size > 0) {
      const first = tasks.first(...open.keys());
      request(open.get(first));
      open.delete(first);
    }
  } catch (error) {
    if (!tasks.isCancelled(error)) throw error;
    request('undo-1');
    tasks.sleep(HOUR).wait();
    request('undo-2');
  }
}

async function concurrent(work, node, request) {
  const report = async ({ name, delay, start }) => {
    await start(delay, node, name);
    request(name);
  };
  try {
    // The sleep ends last, because a timer does not report a cancellation.
    await Promise.all([...work.map(report), tasks.sleep(7 * HOUR)]);
  } catch (error) {
    if (!tasks.isCancelled(error)) throw error;
    tasks.beginCompensation();
    request('undo-1');
    await timer(8 * HOUR);
    request('undo-2');
  }
}

/** The requests of all attempts. Each of `crashes` is the number of requests after which an attempt throws. */
async function requestsOf(program, work, cancelledWait, crashes) {
  const node = new Node();
  node.onAsk('stock', 'ok');
  for (const { name, delay } of work) node.onPromise(name, '', { after: delay });
  const attempt = async (requestsLeft, isFirst) => {
    const request = (text) => {
      ask('stock', text);
      if (--requestsLeft === 0) throw new Crash();
    };
    const handle = () => program(work, node, request);
    // A node's journal repeats the cancellation; the fake node has none.
    if (cancelledWait) node.cancelAtWait(cancelledWait);
    await (isFirst ? node.deliver(handle, message()) : node.redeliver(handle));
  };
  for (const [number, step] of crashes.entries()) await assert.rejects(attempt(step, number === 0), Crash);
  await attempt(Infinity, crashes.length === 0);
  return node.asked.map(({ text }) => text);
}

const byTime = (work) => work.toSorted((one, other) => one.delay - other.delay).map(({ name }) => name);

for (const [program, kinds] of [
  [blocking, TASKS],
  [concurrent, [...TASKS, timer]],
]) {
  test(`work of a ${program.name} program ends in the order of its times`, async () => {
    for (let seed = 0; seed < 300; seed++) {
      const work = workOf(seed, kinds);
      assert.deepEqual(await requestsOf(program, work, undefined, []), byTime(work), `seed ${seed}`);
    }
  });

  test(`crash of a ${program.name} program at any step repeats no request, also in a compensation`, async () => {
    for (let seed = 0; seed < 40; seed++) {
      const work = workOf(seed, kinds);
      for (const wait of [undefined, ...work.map((_, at) => at + 1)]) {
        const expected = wait ? [...byTime(work).slice(0, wait - 1), 'undo-1', 'undo-2'] : byTime(work);
        const steps = expected.map((_, at) => at + 1);
        for (const crashes of [[], ...steps.map((step) => [step]), steps]) {
          const requests = await requestsOf(program, work, wait, crashes);
          assert.deepEqual(requests, expected, `seed ${seed}, wait ${wait}, crashes ${crashes}`);
        }
      }
    }
  });
}

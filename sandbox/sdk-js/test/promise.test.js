import assert from 'node:assert/strict';
import { test } from 'node:test';
import { setImmediate as allJobs } from 'node:timers/promises';

import { Promise as ProgramPromise, unhandled } from '../src/engine/promise.js';

/** Combines promises by the choices of a seed, and returns the order and values of their results. @param {any} Kind @param {number} seed */
async function resultsOf(Kind, seed) {
  const choose = (/** @type {number} */ count) => (seed = (seed * 48_271) % 2_147_483_647) % count;
  /** @type {any[]} */
  const promises = [Kind.resolve('first'), Kind.reject('second')];
  const any = () => promises[choose(promises.length)];
  /** @type {unknown[]} */
  const results = [];
  for (let step = 0; step < 30; step++) {
    const [one, other] = [any(), any()];
    const makers = [
      () => one.then(() => step),
      () => one.then(() => other),
      () => one.catch(() => assert.fail(`${step}`)),
      () => one.finally(() => other),
      () => new Kind((/** @type {Function} */ resolve, /** @type {Function} */ reject) => (resolve(one), reject(step))),
      // oxlint-disable-next-line unicorn/no-thenable
      () => Kind.resolve({ then: (/** @type {Function} */ resolve) => one.then(resolve, resolve) }),
      ...['all', 'allSettled', 'any', 'race'].map((name) => () => Kind[name]([one, other, step].slice(0, choose(4)))),
    ];
    promises.push(makers[choose(makers.length)]());
  }
  for (const [number, promise] of promises.entries()) {
    const record = (/** @type {string} */ state) => (/** @type {unknown} */ value) =>
      results.push([number, state, JSON.stringify(value, (_, found) => (found instanceof Error ? found.name : found))]);
    promise.then(record('fulfilled'), record('rejected'));
  }
  await allJobs();
  return results;
}

test('promises of a program settle with the values and in the order of the standard', async () => {
  for (let seed = 1; seed <= 200; seed++) {
    assert.deepEqual(await resultsOf(ProgramPromise, seed), await resultsOf(Promise, seed), `seed ${seed}`);
  }
  assert.equal(unhandled.size, 0);
});

test('rejection is unhandled until it has a handler', async () => {
  const last = ProgramPromise.reject('why').then(() => {});
  await allJobs();
  assert.deepEqual([...unhandled], [[last, 'why']]);
  last.catch(() => {});
  assert.equal(unhandled.size, 0);
});

test('subclass makes promises of its own kind', async () => {
  class Own extends ProgramPromise {}
  const promise = Own.resolve(1).then((value) => value + 1);
  assert.deepEqual([promise instanceof Own, await promise], [true, 2]);
});

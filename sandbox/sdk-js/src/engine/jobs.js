// The queue of promise jobs in a compiled program.
//
// QuickJS runs its own queue only during the build, and a program cannot start it. So lower.js turns `async` functions into
// generators, and this module replaces the engine's `Promise` and `queueMicrotask`.

import { currentScope, isReacting } from '../host.js';
import { Promise, unhandled } from './promise.js';

const queueInEngine = globalThis.queueMicrotask;

/** @type {(() => void)[]} */
let jobs = [];
let isBuilding = true;

/** Adds or replaces globals, as the platform has them: not enumerable. @param {Record<string, unknown>} globals */
export function define(globals) {
  for (const [name, value] of Object.entries(globals)) {
    Object.defineProperty(globalThis, name, { value, writable: true, configurable: true });
  }
}

/** Runs the jobs, and those that they add. An exception fails the reaction, and so does a rejection without a handler. */
export function runJobs() {
  while (jobs.length > 0) {
    const batch = jobs;
    jobs = [];
    for (let at = 0; at < batch.length; at++) {
      try {
        batch[at]();
      } catch (error) {
        fail(error);
      }
    }
  }
  if (isBuilding || unhandled.size === 0) return;
  unhandled.forEach(fail);
  unhandled.clear();
}

/** Precedes each reaction. A rejection of the build would otherwise fail the first one. */
export function endBuild() {
  if (isBuilding) unhandled.clear();
  isBuilding = false;
}

/** @param {unknown} error */
function fail(error) {
  if (!isReacting()) throw error;
  currentScope().loop.fail(error);
}

define({
  Promise,
  self: globalThis,
  queueMicrotask(/** @type {() => void} */ job) {
    // The build ends when the engine's own queue is empty.
    if (jobs.push(job) === 1 && isBuilding) queueInEngine(runJobs);
  },
});

Object.defineProperty(Array, 'fromAsync', {
  writable: true,
  configurable: true,
  /** That of the engine uses its own promises. @param {any} source @param {Function} [map] @param {unknown} [self] */
  async value(source, map, self) {
    /** @type {unknown[]} */
    const values = [];
    for await (const value of source[Symbol.asyncIterator] || source[Symbol.iterator] ? source : Array.from(source)) {
      values.push(map ? await map.call(self, value, values.length) : value);
    }
    return values;
  },
});

// Runs the event loop of a reaction in Node.js. A reaction that creates no promise ends at once, and any other in a promise.
//
// The globals `fetch` and `setTimeout` are replaced when this module is loaded, because libraries keep the functions that
// they find. Outside a reaction the replacements call the originals.

import { AsyncLocalStorage } from 'node:async_hooks';
import { setImmediate as allJobs } from 'node:timers/promises';
import { promiseHooks } from 'node:v8';

import { isReacting, locateScopes, newScope } from '../src/host.js';
import { refuseLocales } from '../src/locales.js';
import { finish } from '../src/program.js';
import { fetch } from '../src/web/fetch.js';
import { Timeout, setInterval, setTimeout, timeoutSignal } from '../src/web/timers.js';

/** @type {AsyncLocalStorage<import('../src/host.js').Scope>} */
const scopes = new AsyncLocalStorage();
locateScopes(() => scopes.getStore());
refuseLocales(isReacting);

/** @param {object} owner @param {string} name @param {Function} inReaction */
function replace(owner, name, inReaction) {
  /** @type {ProxyHandler<Function>['apply']} */
  const apply = (original, self, values) => Reflect.apply(scopes.getStore() ? inReaction : original, self, values);
  Reflect.set(owner, name, new Proxy(Reflect.get(owner, name), { apply }));
}

const { clearTimeout } = globalThis;
/** @param {any} timeout */
const clear = (timeout) => (timeout instanceof Timeout ? timeout.close() : clearTimeout(timeout));

for (const [name, value] of Object.entries({
  fetch,
  setInterval,
  setTimeout,
  clearInterval: clear,
  clearTimeout: clear,
})) {
  replace(globalThis, name, value);
}
replace(AbortSignal, 'timeout', timeoutSignal);

/**
 * Returns the messages of the reaction.
 * @param {import('../src/host.js').Host} host
 * @param {() => unknown} run
 */
export function drive(host, run) {
  const scope = newScope(host);
  let hasPromises = false;
  const stop = promiseHooks.onInit(() => (hasPromises = true));
  scopes.run(scope, () => scope.loop.start(run));
  stop();
  return hasPromises ? scopes.run(scope, () => runLoop(scope)) : finish(scope);
}

/** @param {import('../src/host.js').Scope} scope */
async function runLoop(scope) {
  const { loop } = scope;
  for (await allJobs(); !loop.outcome; await allJobs()) {
    // Node.js can still have work for the program, such as an `import()`.
    if (!loop.advance()) await new Promise((resolve) => (loop.onChange = () => resolve(undefined)));
  }
  return finish(scope);
}

/**
 * An operation of the fake node. It yields values or promises, and receives their results.
 * @template T
 * @typedef {Generator<unknown, T, any>} Steps
 */

/**
 * The result of an operation; a promise for it if the operation yields one.
 * @template T
 * @param {Steps<T>} steps
 * @param {IteratorResult<unknown, T>} step
 * @returns {T | Promise<T>}
 */
export function complete(steps, step = steps.next()) {
  while (!step.done && !(step.value instanceof Promise)) step = steps.next(step.value);
  if (step.done) return step.value;
  return Promise.resolve(step.value).then(
    (value) => complete(steps, steps.next(value)),
    (error) => complete(steps, steps.throw(error)),
  );
}

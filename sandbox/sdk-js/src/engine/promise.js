// `Promise` (ECMA-262, section 27.2) on the global `queueMicrotask`; jobs.js says why the engine's own cannot be used.
//
// Jobs run in the order of the standard. This is no polyfill of a library because every `await` passes through it, and
// that of core-js takes about twice as long in an interpreter.

const [PENDING, FULFILLED, REJECTED] = [0, 1, 2];

/** Passed as the executor, it makes a promise without the two functions that settle it. */
const UNSETTLED = () => {};

/** The promises that were rejected without a handler, and have got none since. @type {Map<Promise, unknown>} */
export const unhandled = new Map();

/**
 * @typedef {(resolve: (value: any) => void, reject: (reason: unknown) => void) => void} Executor
 * @typedef {((value: any) => unknown) | null | undefined} Handler
 * @typedef {{ promise: Promise, resolve(value: unknown): void, reject(reason: unknown): void }} Resolvers
 */

export class Promise {
  #state = PENDING;
  /** @type {unknown} */
  #value;
  /** The jobs to queue when it is settled. @type {(() => void)[] | undefined} */
  #jobs;

  /** @param {Executor} executor */
  constructor(executor) {
    if (executor === UNSETTLED) return;
    if (typeof executor !== 'function') throw new TypeError('the executor of a promise must be a function');
    this.#execute(executor, undefined);
  }

  /** @param {Executor} executor @param {unknown} self */
  #execute(executor, self) {
    let isResolved = false;
    const reject = (/** @type {unknown} */ reason) => {
      if (isResolved) return;
      isResolved = true;
      this.#settle(REJECTED, reason);
    };
    const resolve = (/** @type {unknown} */ value) => {
      if (isResolved) return;
      isResolved = true;
      this.#resolve(value);
    };
    try {
      executor.call(self, resolve, reject);
    } catch (error) {
      reject(error);
    }
  }

  /** @param {any} value */
  #resolve(value) {
    if ((typeof value !== 'object' || value === null) && typeof value !== 'function')
      return this.#settle(FULFILLED, value);
    try {
      if (value === this) throw new TypeError('a promise cannot be resolved with itself');
      const { then } = value;
      if (typeof then === 'function') queueMicrotask(() => this.#execute(then, value));
      else this.#settle(FULFILLED, value);
    } catch (error) {
      this.#settle(REJECTED, error);
    }
  }

  /** @param {number} state @param {unknown} value */
  #settle(state, value) {
    const jobs = this.#jobs;
    this.#state = state;
    this.#value = value;
    this.#jobs = undefined;
    if (jobs) for (let at = 0; at < jobs.length; at++) queueMicrotask(jobs[at]);
    else if (state === REJECTED) unhandled.set(this, value);
  }

  /** @param {Handler} [onValue] @param {Handler} [onError] @returns {Promise} */
  // oxlint-disable-next-line unicorn/no-thenable
  then(onValue, onError) {
    const next = new Promise(UNSETTLED);
    const job = () => {
      const handler = this.#state === FULFILLED ? onValue : onError;
      if (typeof handler !== 'function') return next.#settle(this.#state, this.#value);
      try {
        next.#resolve(handler(this.#value));
      } catch (error) {
        next.#settle(REJECTED, error);
      }
    };
    if (this.#state === PENDING) (this.#jobs ??= []).push(job);
    else queueMicrotask(job);
    if (this.#state === REJECTED) unhandled.delete(this);
    if (this.constructor === Promise) return next;
    const species = /** @type {typeof Promise} */ (this.constructor)[Symbol.species] ?? Promise;
    return species === Promise ? next : new species((resolve) => resolve(next));
  }

  /** @param {Handler} [onError] */
  catch(onError) {
    return this.then(undefined, onError);
  }

  /** @param {(() => unknown) | null} [onEnd] */
  finally(onEnd) {
    if (typeof onEnd !== 'function') return this.then();
    return this.then(
      (value) => Promise.resolve(onEnd()).then(() => value),
      (reason) =>
        Promise.resolve(onEnd()).then(() => {
          throw reason;
        }),
    );
  }

  get [Symbol.toStringTag]() {
    return 'Promise';
  }

  static get [Symbol.species]() {
    return this;
  }

  /** @param {unknown} [value] @returns {Promise} */
  static resolve(value) {
    if (value instanceof Promise && value.constructor === this) return value;
    if (this !== Promise) return new this((resolve) => resolve(value));
    const promise = new Promise(UNSETTLED);
    promise.#resolve(value);
    return promise;
  }

  /** @param {unknown} [reason] */
  static reject(reason) {
    return new this((_, reject) => reject(reason));
  }

  /** @param {(...values: unknown[]) => unknown} run @param {unknown[]} values */
  static try(run, ...values) {
    return new this((resolve) => resolve(run(...values)));
  }

  static withResolvers() {
    const resolvers = /** @type {Resolvers} */ ({});
    resolvers.promise = new this((resolve, reject) => Object.assign(resolvers, { resolve, reject }));
    return resolvers;
  }

  /** @param {Iterable<unknown>} values */
  static race(values) {
    return new this((resolve, reject) => {
      for (const value of values) this.resolve(value).then(resolve, reject);
    });
  }

  /** @param {Iterable<unknown>} values */
  static all(values) {
    return new this((resolve, reject) => gather(values, (promise, keep) => promise.then(keep, reject), resolve));
  }

  /** @param {Iterable<unknown>} values */
  static allSettled(values) {
    /** @type {Parameters<typeof gather>[1]} */
    const observe = (promise, keep) =>
      promise.then(
        (value) => keep({ status: 'fulfilled', value }),
        (reason) => keep({ status: 'rejected', reason }),
      );
    return new this((resolve) => gather(values, observe, resolve));
  }

  /** @param {Iterable<unknown>} values */
  static any(values) {
    return new this((resolve, reject) => {
      const fail = (/** @type {unknown[]} */ errors) =>
        reject(new AggregateError(errors, 'all promises were rejected'));
      gather(values, (promise, keep) => promise.then(resolve, keep), fail);
    });
  }
}

/**
 * Calls `end` when `observe` has kept a result for each value.
 * @param {Iterable<unknown>} values
 * @param {(promise: Promise, keep: (result: unknown) => void) => unknown} observe
 * @param {(results: unknown[]) => void} end
 */
function gather(values, observe, end) {
  /** @type {unknown[]} */
  const results = [];
  let missing = 1;
  for (const value of values) {
    const index = results.push(undefined) - 1;
    missing++;
    observe(Promise.resolve(value), (result) => {
      results[index] = result;
      if (--missing === 0) end(results);
    });
  }
  if (--missing === 0) end(results);
}

// Blocking handles over the host's `start` and `waitAny`. tasks.d.ts describes them.

import { CallError, FetchError, ModelError, errorOf } from './errors.js';
import { currentScope, dueAfter, dueAt, outgoingOf } from './host.js';
import { HttpResponse, requestOf } from './http.js';
import { Message } from './messages.js';
import { completionOf, promptOf } from './models.js';
import { nameOf, toText } from './text.js';
import { objectText, resultOf } from './tools.js';

/** @typedef {import('./host.js').Work} Work */

/** @template T */
class Task {
  #scope = currentScope();
  #phase = this.#scope.loop.phase;
  #id;
  #tag;
  #convert;
  /** @type {{ value: T } | { error: Error } | undefined} */
  #outcome;
  /** Exists once the task is awaited. @type {Promise<T> | undefined} */
  #promise;
  #onDone = () => {};

  /** @param {Work} work @param {(value: any) => T} convert Makes the result from the value of the last event. */
  constructor(work, convert) {
    this.#tag = work.tag;
    this.#convert = convert;
    this.#id = start(this.#scope, work);
  }

  get isDone() {
    return this.#outcome !== undefined;
  }

  wait() {
    while (!this.#outcome) Task.next([this]);
    if ('error' in this.#outcome) throw this.#outcome.error;
    return this.#outcome.value;
  }

  cancel() {
    if (this.isDone || this.#scope.isOver) return;
    hostOf(this.#scope).cancel(this.#id);
    this.#end({ tag: 'failed', val: { kind: 'cancelled', reason: 'the program cancelled the task' } });
  }

  /** @type {Promise<T>['then']} */
  // oxlint-disable-next-line unicorn/no-thenable
  then(onValue, onError) {
    this.#promise ??= new Promise((resolve) => {
      if (this.isDone) return resolve(undefined);
      hostOf(this.#scope);
      this.#onDone = () => resolve(undefined);
      this.#scope.loop.watch(this.#id, (event) => this.#receive(event));
    }).then(() => this.wait());
    return this.#promise.then(onValue, onError);
  }

  /** @type {Promise<T>['catch']} */
  catch(onError) {
    return this.then(undefined, onError);
  }

  /** @type {Promise<T>['finally']} */
  finally(onEnd) {
    return this.then().finally(onEnd);
  }

  /** An event of the node. @param {import('./host.js').TaskEvent} event */
  #receive(event) {
    noteFailure(this.#scope, event, this.#phase);
    this.#end(event);
  }

  /** @param {import('./host.js').TaskEvent} event */
  #end({ tag, val }) {
    this.#scope.loop.unwatch(this.#id);
    this.#outcome = tag === 'failed' ? { error: failureOf(this.#tag, val) } : { value: this.#convert(val) };
    this.#onDone();
  }

  /** Waits until one of these open tasks ends, and returns it. @param {Task<unknown>[]} tasks */
  static next(tasks) {
    const [host] = tasks.map((task) => hostOf(task.#scope));
    const ids = tasks.map((task) => task.#id);
    const [id, event] = host.waitAny([...new Set(ids)]);
    const task = tasks[ids.indexOf(id)];
    task.#receive(event);
    return task;
  }
}

/** @extends {Task<Uint8Array>} */
class PromiseTask extends Task {
  #scope = currentScope();

  /** @param {string} name */
  constructor(name) {
    super({ tag: 'promise', val: toText(name, 'name') }, (content) => content);
    this.name = name;
  }

  get url() {
    return hostOf(this.#scope).promiseUrl(this.name);
  }
}

/** The texts of a completion as they arrive. */
class AsyncStream {
  #scope = currentScope();
  #phase = this.#scope.loop.phase;
  /** Absent once the stream has ended. @type {number | undefined} */
  #id;
  /** @type {import('../index.js').Completion | undefined} */
  #completion;

  /** @param {import('./models.js').RawPrompt} prompt */
  constructor(prompt) {
    this.#id = start(this.#scope, { tag: 'complete-stream', val: prompt });
  }

  get completion() {
    if (this.#completion) return this.#completion;
    throw new Error('the stream has no completion: read all of its pieces first');
  }

  async *[Symbol.asyncIterator]() {
    const [id, host, { loop }] = [this.#id, hostOf(this.#scope), this.#scope];
    if (id === undefined) return;
    this.#id = undefined;
    try {
      for (;;) {
        /** @type {import('./host.js').TaskEvent} */
        const event = await new Promise((resolve) => loop.watch(id, resolve));
        const { tag, val } = event;
        loop.unwatch(id);
        noteFailure(this.#scope, event, this.#phase);
        if (tag === 'failed') throw failureOf('complete', val);
        if (tag === 'completion') return void (this.#completion = completionOf(val));
        yield /** @type {string} */ (val);
      }
    } finally {
      if (!this.#completion && !this.#scope.isOver) host.cancel(id);
    }
  }
}

/** @param {import('./host.js').Scope} scope @param {Work} work */
function start(scope, work) {
  try {
    return hostOf(scope).start(work);
  } catch (error) {
    throw error instanceof CallError ? failureOf(work.tag, error) : error;
  }
}

/** @param {import('./host.js').Scope} scope @param {import('./host.js').TaskEvent} event @param {number} phase */
function noteFailure({ loop }, { tag, val }, phase) {
  if (tag === 'failed' && val.kind === 'cancelled') loop.noteCancellation(new CallError(val.kind, val.reason), phase);
}

/** @param {import('./host.js').Scope} scope */
function hostOf(scope) {
  // INVARIANT: an id is used only in its reaction. In another one it may be that of another task.
  if (scope.isOver || scope !== currentScope()) throw new Error('the task belongs to another reaction');
  return scope.host.tasks;
}

/** The error that the blocking function throws. @param {Work['tag']} tag @param {{ kind: string, reason: string }} failure */
function failureOf(tag, { kind, reason }) {
  if (tag === 'fetch') return new FetchError(kind, reason);
  if (tag === 'complete' || tag === 'complete-stream') return new ModelError(kind, reason);
  if (tag === 'call-tool') {
    const error = errorOf({ tag: kind, val: reason }, CallError);
    if (error.tag === kind) return error;
  }
  return new CallError(kind, reason);
}

/** @param {Parameters<typeof outgoingOf>} request */
export const ask = (...request) => new Task({ tag: 'ask', val: outgoingOf(...request) }, (reply) => new Message(reply));

/** @type {typeof import('../tasks.js').fetch} */
export const fetch = (url, options) =>
  new Task({ tag: 'fetch', val: requestOf(url, options) }, (response) => new HttpResponse(response));

/** @type {typeof import('../tasks.js').complete} */
export const complete = (model, prompt, options) =>
  new Task({ tag: 'complete', val: promptOf(model, prompt, options) }, completionOf);

/** @type {typeof import('../tasks.js').stream} */
export const stream = (model, prompt, options) => new AsyncStream(promptOf(model, prompt, options));

/** @type {typeof import('../tasks.js').callTool} */
export const callTool = (name, values = {}) =>
  new Task({ tag: 'call-tool', val: [toText(name, 'name'), objectText(values, 'arguments')] }, resultOf);

/** @param {number} delay */
export const sleep = (delay) => new Task({ tag: 'sleep', val: dueAfter(delay) }, () => undefined);

/** @param {Date | number} time */
export const sleepUntil = (time) => new Task({ tag: 'sleep', val: dueAt(time) }, () => undefined);

/** @param {string} name */
export const promise = (name) => new PromiseTask(name);

/** @param {Task<unknown>[]} tasks */
export function first(...tasks) {
  if (tasks.length === 0) throw new TypeError('`first` needs at least one task');
  for (const task of tasks) {
    if (!(task instanceof Task)) throw new TypeError(`expected tasks as separate arguments, not ${nameOf(task)}`);
  }
  const done = tasks.find((task) => task.isDone) ?? Task.next(tasks);
  done.wait();
  return done;
}

/** @param {Task<unknown>[]} tasks */
export function all(...tasks) {
  const waiting = new Set(tasks);
  while (waiting.size > 0) waiting.delete(first(...waiting));
  return tasks.map((task) => task.wait());
}

export { isCancelled } from './errors.js';

export function beginCompensation() {
  currentScope().loop.beginCompensation();
}

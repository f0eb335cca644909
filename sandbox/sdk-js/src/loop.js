// The event loop of one reaction: its timers, the tasks that it awaits, and its result.
//
// The loop runs no promise jobs. Its driver alternates between those and `advance`: src/engine/jobs.js in a compiled
// program, fake/reaction.js in tests. Every wait is one `wait-any` of the node, whose results a journal stores, so a
// repeated run sees its events in the same order.
//
// Timers are kept here, and only the earliest has a sleep of the node. Libraries set a timeout for each request, which
// rarely fires, and is often longer than a reaction outside a run may sleep.
//
// A run is cancelled once, but each of its open tasks fails, and the program may begin to compensate after the first. So
// every task and timer belongs to a phase, which `beginCompensation` ends. A failure from an ended phase disturbs nothing.

import { CallError, isCancelled } from './errors.js';

/** While the earliest timer is too far for a sleep, the loop tries again at this interval. */
const RETRY_MS = 1000;

/**
 * @typedef {import('./host.js').TaskEvent} TaskEvent
 * @typedef {{ dueMs: number, isImmediate: boolean, isDue: boolean, phase: number, fire: () => void }} Timer
 */

export class EventLoop {
  /** @type {{ value: unknown } | { error: unknown } | undefined} */
  outcome;
  /**
   * Set when the run's cancellation has reached `fetch` or a timer. `fetch` then fails with it, because libraries repeat
   * failed requests, and the node would make those as a compensation.
   * @type {Error | undefined}
   */
  cancellation;
  /** How often the program has called `beginCompensation`. */
  phase = 0;
  /** The first failure that has reported the run's cancellation. @type {Error | undefined} */
  #cancelledWith;
  /** Called when the loop gets something new to wait for, or its outcome. */
  onChange = () => {};
  #tasks;
  /** @type {Map<number, (event: TaskEvent) => void>} */
  #listeners = new Map();
  /** By `dueMs`, and then in the order of their creation. @type {Timer[]} */
  #timers = [];
  /** `dueMs` is that of the earliest timer. @type {{ id: number, dueMs: number, isRetry: boolean, phase: number } | undefined} */
  #sleep;

  /** @param {import('./host.js').TasksHost} tasks */
  constructor(tasks) {
    this.#tasks = tasks;
  }

  /** Calls the program. Its result, or that of its promise, becomes the outcome. @param {() => any} run */
  start(run) {
    const succeed = (/** @type {unknown} */ value) => {
      this.outcome ??= { value };
      this.onChange();
    };
    try {
      const result = run();
      if (typeof result?.then === 'function') result.then(succeed, (/** @type {unknown} */ error) => this.fail(error));
      else succeed(result);
    } catch (error) {
      this.fail(error);
    }
  }

  /** The first failure stands, also against an earlier result. @param {unknown} error */
  fail(error) {
    if (!this.outcome || 'value' in this.outcome) this.outcome = { error };
    this.onChange();
  }

  /** Passes each event of a task to the listener, until `unwatch`. @param {number} id @param {(event: TaskEvent) => void} listener */
  watch(id, listener) {
    this.#listeners.set(id, listener);
    this.onChange();
  }

  /** @param {number} id */
  unwatch(id) {
    this.#listeners.delete(id);
  }

  /** @param {number} delayMs @param {() => void} fire @returns {Timer} */
  setTimer(delayMs, fire) {
    const [dueMs, { phase }] = [this.#tasks.nowMs() + delayMs, this];
    const timer = { dueMs, isImmediate: delayMs === 0, isDue: false, phase, fire };
    this.#timers.splice(this.#countDue(timer.dueMs), 0, timer);
    this.onChange();
    return timer;
  }

  /** @param {Timer} timer */
  clearTimer(timer) {
    const index = this.#timers.lastIndexOf(timer, this.#countDue(timer.dueMs));
    if (index >= 0) this.#timers.splice(index, 1);
  }

  /**
   * A task of this phase has failed because the run is cancelled. The first such failure ends the timers from before it.
   * @param {Error} error
   * @param {number} phase
   */
  noteCancellation(error, phase) {
    if (this.#cancelledWith) return;
    this.#cancelledWith = error;
    this.#timers = this.#timers.filter((timer) => timer.phase > phase);
  }

  /** The same for a task whose error the program may never see. @param {Error} error @param {number} phase */
  refuseRequests(error, phase) {
    this.noteCancellation(error, phase);
    if (phase === this.phase) this.cancellation = error;
  }

  beginCompensation() {
    this.phase++;
    this.cancellation = undefined;
  }

  /** Waits for one event, and handles it. Returns `false` if there is nothing to wait for. */
  advance() {
    const timer = this.#timers.at(0);
    if (!timer && this.#listeners.size === 0) {
      if (!this.#cancelledWith) return false;
      this.fail(this.#cancelledWith);
      return true;
    }
    try {
      // While tasks are open even a timer without delay waits on the node, or a loop of such timers would starve them.
      if (timer && (timer.isDue || (timer.isImmediate && this.#listeners.size === 0))) this.#timers.shift()?.fire();
      else this.#wait(timer?.dueMs);
    } catch (error) {
      this.fail(error);
    }
    return true;
  }

  /** @param {number | undefined} dueMs */
  #wait(dueMs) {
    if (this.#sleep && this.#sleep.dueMs !== dueMs) {
      this.#tasks.cancel(this.#sleep.id);
      this.#sleep = undefined;
    }
    if (dueMs !== undefined) this.#sleep ??= { phase: this.phase, ...this.#startSleep(dueMs) };
    const sleep = this.#sleep;
    const [id, event] = this.#tasks.waitAny([...this.#listeners.keys(), ...(sleep ? [sleep.id] : [])]);
    if (id !== sleep?.id) return this.#listeners.get(id)?.(event);
    this.#sleep = undefined;
    if (event.tag === 'failed') {
      const error = new CallError(event.val.kind, event.val.reason);
      if (!isCancelled(error)) throw error;
      // A timer cannot fail. The program learns of the cancellation from its calls, or else ends with it.
      if (!this.#cancelledWith) this.refuseRequests(error, sleep.phase);
    } else if (!sleep.isRetry) {
      for (const timer of this.#timers.slice(0, this.#countDue(sleep.dueMs))) timer.isDue = true;
    }
  }

  /** @param {number} dueMs */
  #startSleep(dueMs) {
    try {
      return { id: this.#tasks.start({ tag: 'sleep', val: { tag: 'at-ms', val: dueMs } }), dueMs, isRetry: false };
    } catch (error) {
      if (!(error instanceof CallError && error.kind === 'invalid') || this.#listeners.size === 0) throw error;
      return { id: this.#tasks.start({ tag: 'sleep', val: { tag: 'after-ms', val: RETRY_MS } }), dueMs, isRetry: true };
    }
  }

  /** The number of timers that are due at this time. @param {number} timeMs */
  #countDue(timeMs) {
    let [low, high] = [0, this.#timers.length];
    while (low < high) {
      const middle = (low + high) >>> 1;
      if (this.#timers[middle].dueMs <= timeMs) low = middle + 1;
      else high = middle;
    }
    return low;
  }
}

// `setTimeout` and `setInterval` (HTML, section 8.6) on the event loop of the current reaction. They end with it.

import { currentScope } from '../host.js';
import { nameOf } from '../text.js';

/** The last time that a `Date` can hold: a timer that is due later never fires either. */
const DELAY_MS_MAX = 8.64e15;

/** As in Node.js an object, on which libraries call `unref`. */
export class Timeout {
  #loop = currentScope().loop;
  /** @type {import('../loop.js').Timer | undefined} */
  #timer;
  #start;

  /** @param {unknown} callback @param {unknown} delay @param {unknown[]} values @param {boolean} repeats */
  constructor(callback, delay, values, repeats) {
    if (typeof callback !== 'function') throw new TypeError(`callback: expected a function, not ${nameOf(callback)}`);
    const delayMs = Math.min(Math.max(Math.ceil(Number(delay)) || 0, Number(repeats)), DELAY_MS_MAX);
    this.#start = () => {
      this.#timer = this.#loop.setTimer(delayMs, () => {
        if (repeats) this.#start();
        callback(...values);
      });
    };
    this.#start();
  }

  close() {
    if (this.#timer) this.#loop.clearTimer(this.#timer);
    return this;
  }

  refresh() {
    this.close().#start();
    return this;
  }

  ref() {
    return this;
  }

  unref() {
    return this;
  }
}

/** @param {Function} callback @param {number} [delay] @param {unknown[]} values */
export const setTimeout = (callback, delay, ...values) => new Timeout(callback, delay, values, false);

/** @param {Function} callback @param {number} [delay] @param {unknown[]} values */
export const setInterval = (callback, delay, ...values) => new Timeout(callback, delay, values, true);

/** Also `clearInterval`. @param {unknown} timeout */
export function clearTimeout(timeout) {
  if (timeout instanceof Timeout) timeout.close();
}

/** `AbortSignal.timeout`. @param {number} delay */
export function timeoutSignal(delay) {
  const controller = new AbortController();
  setTimeout(
    () => controller.abort(new DOMException('The operation was aborted due to timeout', 'TimeoutError')),
    delay,
  );
  return controller.signal;
}

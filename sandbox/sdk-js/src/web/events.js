// Events and aborting (DOM Standard, sections 2 and 3), without a tree: an event has one target and no phases.

import { timeoutSignal } from './timers.js';

/** @typedef {((event: Event) => unknown) | { handleEvent(event: Event): unknown }} Listener */

/** The events whose `stopImmediatePropagation` was called. @type {WeakSet<Event>} */
const stopped = new WeakSet();

export class Event {
  /** @type {EventTarget | null} */
  target = null;
  /** @type {EventTarget | null} */
  currentTarget = null;
  defaultPrevented = false;

  /** @param {string} type @param {{ cancelable?: boolean }} [options] */
  constructor(type, { cancelable = false } = {}) {
    this.type = String(type);
    this.cancelable = cancelable;
  }

  preventDefault() {
    this.defaultPrevented = this.cancelable;
  }

  stopPropagation() {}

  stopImmediatePropagation() {
    stopped.add(this);
  }
}

export class CustomEvent extends Event {
  /** @param {string} type @param {{ cancelable?: boolean, detail?: unknown }} [options] */
  constructor(type, options = {}) {
    super(type, options);
    this.detail = options.detail ?? null;
  }
}

export class EventTarget {
  /** For each type its listeners, and whether each is called only once. @type {Map<string, Map<Listener, boolean>>} */
  #listeners = new Map();

  /** @param {string} type @param {Listener | null} listener @param {{ once?: boolean, signal?: AbortSignal } | boolean} [options] */
  addEventListener(type, listener, options) {
    const { once = false, signal = undefined } = (typeof options === 'object' && options) || {};
    const listeners = this.#listeners.get(type) ?? new Map();
    if (!listener || listeners.has(listener) || signal?.aborted) return;
    this.#listeners.set(type, listeners.set(listener, once));
    signal?.addEventListener('abort', () => this.removeEventListener(type, listener));
  }

  /** @param {string} type @param {Listener} listener */
  removeEventListener(type, listener) {
    this.#listeners.get(type)?.delete(listener);
  }

  /** @param {Event} event */
  dispatchEvent(event) {
    const listeners = this.#listeners.get(event.type) ?? new Map();
    event.target = event.currentTarget = this;
    // A copy, because a listener that is added meanwhile does not receive this event.
    for (const [listener, isOnce] of Array.from(listeners)) {
      if (!listeners.has(listener) || stopped.has(event)) continue;
      if (isOnce) listeners.delete(listener);
      try {
        if (typeof listener === 'function') listener.call(this, event);
        else listener.handleEvent(event);
      } catch (error) {
        // The other listeners still run, and the exception fails the reaction.
        queueMicrotask(() => {
          throw error;
        });
      }
    }
    event.currentTarget = null;
    return !event.defaultPrevented;
  }
}

export class AbortSignal extends EventTarget {
  aborted = false;
  /** @type {unknown} */
  reason;
  /** @type {((event: Event) => unknown) | null} */
  onabort = null;

  constructor() {
    super();
    this.addEventListener('abort', (event) => this.onabort?.(event));
  }

  throwIfAborted() {
    if (this.aborted) throw this.reason;
  }

  get [Symbol.toStringTag]() {
    return 'AbortSignal';
  }

  /** @param {unknown} [reason] */
  static abort(reason) {
    const controller = new AbortController();
    controller.abort(reason);
    return controller.signal;
  }

  /** @param {Iterable<AbortSignal>} signals */
  static any(signals) {
    const controller = new AbortController();
    for (const signal of signals) {
      if (signal.aborted) controller.abort(signal.reason);
      signal.addEventListener('abort', () => controller.abort(signal.reason), { signal: controller.signal });
    }
    return controller.signal;
  }

  static timeout = timeoutSignal;
}

export class AbortController {
  signal = new AbortSignal();

  /** @param {unknown} [reason] */
  abort(reason = new DOMException('This operation was aborted', 'AbortError')) {
    if (this.signal.aborted) return;
    Object.assign(this.signal, { aborted: true, reason }).dispatchEvent(new Event('abort'));
  }
}

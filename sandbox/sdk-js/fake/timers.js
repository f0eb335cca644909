// The timers of the agent under test.

import { Invalid } from '../src/errors.js';
import { TIMER_MARK } from '../src/messages.js';
import { checkContentType, checkLimit, compare, isLabel, pageOf } from './limits.js';
import { message, newId } from './messages.js';

/** A node's default limit. */
export const TIMERS_MAX = 10_000;
const NAME_BYTES_MAX = 100;
const DUE_MS_MAX = 253_402_207_200_000;

/** @typedef {import('../index.js').Message} Message */

export class Timers {
  /** By name. */
  #timers;

  /** @param {Iterable<[string, { dueMs: number, message: Message }]>} [timers] */
  constructor(timers) {
    this.#timers = new Map(timers);
  }

  /** The timers that a reaction to a message sees: without the one that the message delivers. @param {Message} received */
  without({ timer, id }) {
    const copy = new Timers(this.#timers);
    if (timer !== undefined && this.#timers.get(timer)?.message.id === id) copy.cancel(timer);
    return copy;
  }

  /**
   * @param {string} name
   * @param {number} dueMs
   * @param {{ contentType: string, content: Uint8Array }} payload
   * @param {Message} cause
   */
  set(name, dueMs, { contentType, content }, { receiver, conversationId }) {
    checkName(name);
    checkContentType(contentType);
    if (dueMs > DUE_MS_MAX) throw new Invalid('a timer must be due before 30 December 9999, 22:00 UTC');
    if (!this.#timers.delete(name)) checkLimit('timers', this.#timers.size + 1, TIMERS_MAX);
    const fields = { id: newId(), sender: 'node', receiver, conversationId, contentType, replyWith: TIMER_MARK + name };
    const delivered = message(new Uint8Array(content), 'inform', { ...fields, delivery: 'at-least-once' });
    this.#timers.set(name, { dueMs, message: delivered });
  }

  /** @param {string} name */
  cancel(name) {
    return this.#timers.delete(name);
  }

  /** @param {string} prefix @param {string | undefined} startAfter @param {number} limit */
  list(prefix, startAfter, limit) {
    const names = pageOf(this.#timers.keys(), prefix, startAfter, limit);
    return names.map((name) => ({ name, dueMs: Number(this.#timers.get(name)?.dueMs) }));
  }

  /** The earliest timer that is due by a time; of several, the first by name. @param {number} timeMs */
  firstDue(timeMs) {
    let first;
    let firstName = '';
    for (const [name, timer] of this.#timers) {
      if (timer.dueMs > timeMs) continue;
      if (!first || (timer.dueMs - first.dueMs || compare(name, firstName)) < 0) [firstName, first] = [name, timer];
    }
    return first;
  }
}

/** @param {string} name */
function checkName(name) {
  if (!isLabel(name, NAME_BYTES_MAX)) {
    throw new Invalid(`timer name: expected 1 to ${NAME_BYTES_MAX} bytes without control characters`);
  }
}

// The tasks of one reaction. A call is answered when it starts, and a wait moves the clock to the earliest event.

import { CallError, ContractError, FetchError, ModelError } from '../src/errors.js';
import { limitsOf } from './limits.js';

/** The contract's limits for open tasks, and for those among them that call servers, models or tools. */
const OPEN_MAX = 256;
const EXTERNAL_MAX = 16;

const INTERNAL = ['ask', 'sleep', 'promise'];
const RUN = 'a run: a durable message, on a node with a journal';

export class Stuck extends Error {
  name = 'Stuck';
}

/**
 * @typedef {import('../src/host.js').Host} Host
 * @typedef {import('../src/host.js').TaskEvent} TaskEvent
 * @typedef {import('../src/host.js').Work} Work
 *
 * The clock of a node, and the events that a test has scripted for its runs.
 * @typedef {object} Timeline
 * @property {number} nowMs
 * @property {boolean} hasJournal
 * @property {Map<string, { delayMs: number, content: Uint8Array }>} promises
 * @property {number} [cancelledWait]
 *
 * The remaining events of a task. `dueMs` is infinite for a promise that is not scripted.
 * @typedef {{ dueMs: number, events: TaskEvent[] }} Pending
 */

export class Tasks {
  /** @type {Map<number, Pending & { work: Work }>} */
  #open = new Map();
  /** @type {Map<string, number>} */
  #promisesDueMs = new Map();
  /** @type {Stuck | undefined} */
  #stuck;
  #started = 0;
  #waits = 0;
  #cancelledWait;
  #isRun;
  #timeline;
  #received;
  #host;
  #count;

  /**
   * @param {Timeline} timeline
   * @param {import('../index.js').Message} received
   * @param {Host} host Makes the calls.
   * @param {() => void} count Counts a call, and throws if the reaction may not make it.
   */
  constructor(timeline, received, host, count) {
    this.#timeline = timeline;
    this.#received = received;
    this.#host = host;
    this.#count = count;
    this.#isRun = timeline.hasJournal && received.delivery === 'at-least-once';
    if (this.#isRun) {
      this.#cancelledWait = timeline.cancelledWait;
      timeline.cancelledWait = undefined;
    }
  }

  /** @param {Work} work */
  start(work) {
    if (this.#open.size === OPEN_MAX) throw new CallError('quota', `${OPEN_MAX} tasks are open`);
    const { tag, val } = work;
    const pending = tag === 'sleep' ? this.#sleep(val) : tag === 'promise' ? this.#promise(val) : this.#call(work);
    this.#open.set(this.#started, { work, ...pending });
    return this.#started++;
  }

  /** @param {number[]} ids @returns {[number, TaskEvent]} */
  waitAny(ids) {
    this.#count();
    if (++this.#waits === this.#cancelledWait) {
      for (const task of this.#open.values()) {
        task.dueMs = 0;
        task.events = [failed('cancelled', 'the run was cancelled')];
      }
    }
    const closed = ids.find((id) => !this.#open.has(id));
    if (closed !== undefined) return [closed, failed('invalid', `task ${closed} is not open`)];
    const [id, { work, dueMs, events }] = [...this.#open]
      .filter(([id]) => ids.includes(id))
      .reduce((earliest, next) => (next[1].dueMs < earliest[1].dueMs ? next : earliest));
    if (dueMs === Infinity) {
      throw (this.#stuck = new Stuck(`promise \`${work.val}\` is never resolved; \`node.onPromise\` resolves it`));
    }
    this.#timeline.nowMs = Math.max(this.#timeline.nowMs, dueMs);
    if (events.length === 1) this.#open.delete(id);
    return [id, /** @type {TaskEvent} */ (events.shift())];
  }

  /** @param {number} id */
  cancel(id) {
    this.#count();
    this.#open.delete(id);
  }

  /** @param {string} name */
  promiseUrl(name) {
    this.#count();
    return `https://node.invalid/promises/${this.#received.id}-${name}`;
  }

  nowMs() {
    return this.#timeline.nowMs;
  }

  /** Throws if a wait would not have ended, even if the program has caught that exception. */
  checkProgress() {
    if (this.#stuck) throw this.#stuck;
  }

  /** @param {import('../src/host.js').Due} due @returns {Pending} */
  #sleep({ tag, val }) {
    this.#count();
    const { nowMs, hasJournal } = this.#timeline;
    const dueMs = tag === 'after-ms' ? nowMs + val : val;
    if (!this.#isRun && dueMs - nowMs > limitsOf(hasJournal).waitMs) {
      throw new CallError('invalid', `a sleep beyond the limit \`wait\` needs ${RUN}`);
    }
    return { dueMs, events: [{ tag: 'end' }] };
  }

  /** @param {string} name @returns {Pending} */
  #promise(name) {
    this.#count();
    if (!this.#isRun) throw new CallError('invalid', `a promise needs ${RUN}`);
    if (!/^[\w-]{1,64}$/.test(name)) {
      throw new CallError('invalid', 'promise name: expected 1 to 64 of `A-Z a-z 0-9 _ -`');
    }
    const { delayMs = Infinity, content = [] } = this.#timeline.promises.get(name) ?? {};
    const dueMs = this.#promisesDueMs.get(name) ?? this.#timeline.nowMs + delayMs;
    this.#promisesDueMs.set(name, dueMs);
    return { dueMs, events: [{ tag: 'resolved', val: new Uint8Array(content) }] };
  }

  /** @param {Work} work @returns {Pending} */
  #call(work) {
    if (work.tag === 'ask') {
      const isDurable = this.#received.delivery === 'at-least-once' && work.val.delivery !== 'at-most-once';
      if (isDurable && !this.#isRun) throw new CallError('invalid', `a task with a durable request needs ${RUN}`);
    } else if ([...this.#open.values()].filter((task) => !INTERNAL.includes(task.work.tag)).length === EXTERNAL_MAX) {
      throw new CallError('quota', `${EXTERNAL_MAX} tasks call servers, models or tools`);
    }
    const events = [];
    try {
      for (const event of eventsOf(this.#host, work)) events.push(event);
    } catch (error) {
      if (!(error instanceof ContractError)) throw error;
      const hasKind = error instanceof CallError || error instanceof FetchError || error instanceof ModelError;
      events.push(hasKind ? failed(error.kind, error.reason) : failed(error.tag, error.message));
    }
    return { dueMs: this.#timeline.nowMs, events };
  }
}

/** @param {string} kind @param {string} reason @returns {TaskEvent} */
const failed = (kind, reason) => ({ tag: 'failed', val: { kind, reason } });

/** @param {Host} host @param {Work} work @returns {Generator<TaskEvent>} */
function* eventsOf(host, { tag, val }) {
  const { external } = host;
  if (tag === 'ask') yield { tag: 'reply', val: host.ask(val) };
  else if (tag === 'fetch') yield { tag: 'response', val: external.fetch(val) };
  else if (tag === 'complete') yield { tag: 'completion', val: external.complete(val) };
  else if (tag === 'call-tool') yield { tag: 'tool-result', val: external.callTool(...val) };
  else if (tag === 'fetch-stream') {
    const response = external.fetch(val);
    yield { tag: 'head', val: { ...response, body: new Uint8Array() } };
    if (response.body.length > 0) yield { tag: 'data', val: response.body };
    yield { tag: 'end' };
  } else if (tag === 'complete-stream') {
    const id = external.start(val);
    let piece = external.nextPiece(id);
    for (; piece.tag === 'text'; piece = external.nextPiece(id)) yield piece;
    yield { tag: 'completion', val: piece.val };
  }
}

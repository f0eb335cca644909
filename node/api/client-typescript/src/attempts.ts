// Decides whether a failed request is repeated, on which node, and after which pause.

import { ApiError, NoResponse, Timeout } from './errors.js';

const PAUSE_MS_MIN = 50;
const PAUSE_MS_MAX = 2000;

const TRANSIENT_STATUSES = [429, 502, 503, 504];
/** The node has refused before it did anything, and another one may accept. */
const STALE_NODE_REASONS = ['node-out-of-date', 'node-isolated'];

/** A longer delay of `setTimeout` overflows, and then ends at once. */
const TIMER_MS_MAX = 2 ** 31 - 1;

export interface Nodes {
  readonly urls: string[];
  /** Where a call begins. It changes only at a failure, so a node that is down delays one call, not each. */
  preferred: number;
}

/** The requests of one call. */
export class Attempts {
  /** Whether a failed request may have had its effect. */
  mayHaveArrived = false;
  readonly #nodes: Nodes;
  readonly #errors = new Map<string, ApiError | NoResponse>();
  #index: number;
  #failures = 0;
  #sentAt = 0;
  #deadline = 0;

  constructor(
    nodes: Nodes,
    readonly timeout: number,
    readonly signal: AbortSignal | undefined,
    readonly isRepeatable = true,
  ) {
    if (!(typeof timeout === 'number' && timeout > 0)) {
      throw new RangeError(`timeout: expected a positive number of milliseconds, not ${timeout}`);
    }
    this.#nodes = nodes;
    this.#index = nodes.preferred;
    this.restart();
  }

  get node(): string {
    return this.#nodes.urls[this.#index];
  }

  get msLeft(): number {
    return Math.max(this.#deadline - performance.now(), 0);
  }

  /** Grants the whole timeout again, after a stream has made progress. */
  restart(): void {
    this.#errors.clear();
    this.#failures = 0;
    this.#sentAt = performance.now();
    this.#deadline = this.#sentAt + this.timeout;
  }

  /** Returns the pause before the next request, or throws if there is to be none. */
  failed(error: unknown): number {
    if (!(error instanceof ApiError || error instanceof NoResponse)) throw error;
    const { status = 0, reason = '', retryAfter = 0 } = error instanceof ApiError ? error : {};
    const hadNoEffect = error instanceof NoResponse ? !error.mayHaveArrived : STALE_NODE_REASONS.includes(reason);
    if (error instanceof ApiError && !hadNoEffect && !TRANSIENT_STATUSES.includes(status)) throw error;
    const { urls } = this.#nodes;
    this.#errors.set(this.node, error);
    this.#index = (this.#index + 1) % urls.length;
    // A limit or a slow agent is no fault of the node.
    if (status !== 429 && status !== 504) this.#nodes.preferred = this.#index;
    if (!this.isRepeatable && !hadNoEffect) throw status === 504 || this.msLeft === 0 ? this.timedOut(error) : error;
    const untrusted = [...this.#errors.values()].filter((one) => one instanceof NoResponse && one.isUntrusted);
    if (untrusted.length === urls.length) throw error;
    this.mayHaveArrived ||= !hadNoEffect && status !== 429;
    const rounds = Math.floor(++this.#failures / urls.length);
    let pause = 0;
    if (rounds > 0 || status === 429) {
      const longest = Math.min(PAUSE_MS_MIN * 2 ** rounds, PAUSE_MS_MAX);
      // The time of the request counts, so no pause follows a long wait for a reply.
      pause = Math.max(retryAfter, (longest * (1 + Math.random())) / 2 - (performance.now() - this.#sentAt));
    }
    if (pause >= this.msLeft) throw this.timedOut(error);
    this.#sentAt = performance.now() + pause;
    return pause;
  }

  timedOut(cause?: Error): Timeout {
    const causes = [...this.#errors.values()].map(
      (error) => `; ${error instanceof ApiError ? error.detail : error.message}`,
    );
    return new Timeout(
      `no result within the timeout of ${this.timeout} ms${[...new Set(causes)].join('')}`,
      cause && { cause },
    );
  }

  /** Ends early, with an exception, if the call is aborted. */
  async sleep(ms: number): Promise<void> {
    const { signal } = this;
    signal?.throwIfAborted();
    await new Promise<void>((resolve) => {
      const end = (): void => {
        clearTimeout(timer);
        signal?.removeEventListener('abort', end);
        resolve();
      };
      const timer = setTimeout(end, Math.min(ms, TIMER_MS_MAX));
      signal?.addEventListener('abort', end);
    });
    signal?.throwIfAborted();
  }
}

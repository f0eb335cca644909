// The global `fetch`, as a task of the node. It uses the global `Request`, `Response` and `ReadableStream`: the polyfills in
// a compiled program, and those of Node.js in tests.
//
// A body is received as it arrives, whether or not the program reads it; the limit `external_bytes` bounds it. Programs
// often look only at the status, and an unfinished call would keep its place, and be made again when its run wakes.

import { CallError, FetchError, isCancelled } from '../errors.js';
import { currentScope } from '../host.js';
import { wellFormed } from '../text.js';

/** The contract's limit for open external calls. Further requests wait, as in a browser. */
const OPEN_MAX = 16;

const WITHOUT_BODY = [101, 204, 205, 304];
const REDIRECTS = [301, 302, 303, 307, 308];

/** @typedef {import('../host.js').Scope} Scope */

/** The requests of each reaction that have a place, and those that wait for one. @type {WeakMap<Scope, Exchange[]>} */
const queues = new WeakMap();

/** @param {string | URL | Request} input @param {RequestInit} [init] @returns {Promise<Response>} */
export async function fetch(input, init) {
  const scope = currentScope();
  // The standard's error, by which libraries recognize a failure of the network. Only now its stack has the caller.
  const failure = new TypeError('fetch failed');
  const request = new Request(input, init);
  // The signal of a request only follows the given one, and Node.js lets it be collected with the request.
  const signal = init?.signal ?? request.signal;
  const body = new Uint8Array(await request.arrayBuffer());
  signal.throwIfAborted();
  return new Promise(
    (resolve, reject) => void new Exchange(scope, request, body, signal, { resolve, reject, failure }),
  );
}

/** One request, from its wait for a place to the end of its response. */
class Exchange {
  #scope;
  #request;
  #body;
  #signal;
  #head;
  #queue;
  /** The node's task, while it is open. @type {number | undefined} */
  #id;
  /** That of the event loop when the request has left. */
  #phase = 0;
  /** @type {ReadableStreamDefaultController<Uint8Array> | undefined} */
  #stream;
  #abort = () => this.#fail(this.#signal.reason);

  /**
   * @param {Scope} scope
   * @param {Request} request
   * @param {Uint8Array} body
   * @param {AbortSignal} signal
   * @param {{ resolve(response: Response): void, reject(error: unknown): void, failure: Error }} head
   */
  constructor(scope, request, body, signal, head) {
    this.#scope = scope;
    this.#request = request;
    this.#body = body;
    this.#signal = signal;
    this.#head = head;
    this.#queue = queues.get(scope) ?? [];
    queues.set(scope, this.#queue);
    signal.addEventListener('abort', this.#abort);
    if (this.#queue.push(this) <= OPEN_MAX) this.#start();
  }

  #start() {
    const { host, loop, isOver } = this.#scope;
    if (isOver || !this.#queue.includes(this)) return;
    const { method, url, headers, redirect } = this.#request;
    const request = {
      method,
      url: url.replace(/#.*/s, ''),
      // With this header the node would not decompress the response.
      headers: [...headers].filter(([name]) => name !== 'accept-encoding'),
      body: this.#body,
      timeoutMs: undefined,
      followRedirects: redirect === 'follow',
    };
    try {
      this.#phase = loop.phase;
      if (loop.cancellation) throw loop.cancellation;
      this.#id = host.tasks.start({ tag: 'fetch-stream', val: request });
      loop.watch(this.#id, (event) => this.#receive(event));
    } catch (error) {
      this.#failWith(error instanceof CallError ? new FetchError(error.kind, error.reason) : error);
    }
  }

  /** @param {import('../host.js').TaskEvent} event */
  #receive(event) {
    if (event.tag === 'head') return this.#respond(event.val);
    if (event.tag === 'data') return this.#stream?.enqueue(event.val);
    if (event.tag === 'failed') return this.#failWith(new FetchError(event.val.kind, event.val.reason));
    this.#close({ hasEnded: true });
    this.#stream?.close();
  }

  /** @param {import('../http.js').RawResponse} head */
  #respond({ status, headers }) {
    const { method, url, redirect } = this.#request;
    if (redirect === 'error' && REDIRECTS.includes(status)) return this.#failWith(new Error('unexpected redirect'));
    const hasBody = method !== 'HEAD' && !WITHOUT_BODY.includes(status);
    /** @type {UnderlyingDefaultSource<Uint8Array>} */
    const source = { start: (stream) => (this.#stream = stream), cancel: () => this.#close() };
    // A header has one character for each byte. The node has read it as UTF-8.
    const raw = (/** @type {string} */ value) => unescape(encodeURIComponent(wellFormed(value)));
    const response = new Response(hasBody ? new ReadableStream(source) : null, {
      status: Math.min(status, 599),
      headers: headers.map(([name, value]) => [name, raw(value)]),
    });
    // A server can send any status up to 999, which the constructor refuses.
    this.#head.resolve(Object.defineProperties(response, { url: { value: url }, status: { value: status } }));
  }

  /** @param {any} cause */
  #failWith(cause) {
    if (isCancelled(cause)) this.#scope.loop.refuseRequests(cause, this.#phase);
    this.#fail(Object.assign(this.#head.failure, { cause }));
  }

  /** @param {unknown} error */
  #fail(error) {
    this.#close();
    this.#head.reject(error);
    this.#stream?.error(error);
  }

  #close({ hasEnded = false } = {}) {
    const { host, loop, isOver } = this.#scope;
    const index = this.#queue.indexOf(this);
    if (index < 0 || isOver) return;
    this.#signal.removeEventListener('abort', this.#abort);
    if (this.#id !== undefined) {
      loop.unwatch(this.#id);
      if (!hasEnded) host.tasks.cancel(this.#id);
    }
    this.#queue.splice(index, 1);
    const next = index < OPEN_MAX ? this.#queue.at(OPEN_MAX - 1) : undefined;
    // As a job: one failure to start after the other would otherwise overflow the stack.
    if (next) queueMicrotask(() => next.#start());
  }
}

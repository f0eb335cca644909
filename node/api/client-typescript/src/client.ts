// The operations of the client. Each one may be sent to several nodes, and takes effect once.

import { Attempts, type Nodes } from './attempts.js';
import { ApiError, CaxtonError, ReplyExpired, Timeout } from './errors.js';
import { Approval, type Fields, Message, type Page, Run, type Sent, encodeContent } from './records.js';
import { type ClientOptions, authorization, checkOptions, nodeUrls } from './settings.js';
import { Stream, WAIT_MS_MAX } from './stream.js';
import { type Request, Transport } from './transport.js';

/** How long a repeatable request waits on one node. A node that hangs delays a call by this and `GRACE_MS`. */
const ATTEMPT_MS = 10_000;
const GRACE_MS = 5000;

/** A run is not found while its agent moves to another partition. */
const MISSING_RUN_MS_MAX = 10_000;

const POLL_MS_MIN = 50;
const POLL_MS_MAX = 5000;

export interface CallOptions {
  /** In milliseconds, with all retries; `Infinity` for none. */
  timeout?: number;
  /** Ends the call, but not the handling of its message. */
  signal?: AbortSignal;
}

export interface MessageOptions extends CallOptions {
  /** Messages with the same key are handled once. The default is a new one for each call. */
  idempotencyKey?: string;
  /** `false` sends at most once, and repeats only a request that has not left. */
  durable?: boolean;
  conversation?: string;
  performative?: string;
  contentType?: string;
}

export interface ListOptions extends CallOptions {
  tenant?: string;
  agent?: string;
  entity?: string;
  limit?: number;
  cursor?: string;
}

type StreamOptions = CallOptions & { after?: string };
/** `reason` is a note for the audit log and for approvers. */
type DecisionOptions = CallOptions & { reason?: string };
/** `message` is for the program and the sender. */
type RefusalOptions = DecisionOptions & { message?: string };

/** A client of one cluster. */
export class Client {
  readonly #nodes: Nodes;
  readonly #transport: Transport;
  readonly #timeout: number;

  constructor(options: ClientOptions = {}) {
    checkOptions(options, ['nodes', 'apiKey', 'timeout', 'fetch']);
    this.#nodes = { urls: nodeUrls(options.nodes), preferred: 0 };
    this.#transport = new Transport(authorization(options.apiKey), options.fetch);
    this.#timeout = options.timeout ?? 60_000;
  }

  /** Returns when the message is accepted. `content` is text, bytes, or any other value as JSON. */
  async send(to: string, content: unknown = '', options: MessageOptions = {}): Promise<Sent> {
    const [request, attempts] = this.#message(path('messages'), to, content, options);
    const { message, conversation, trace } = await this.#call(request, attempts);
    return { id: message, conversation, trace, idempotencyKey: request.headers?.['idempotency-key'] };
  }

  /** Sends a message and returns its reply. Throws `AgentError` for `failure`, `refuse` and `not-understood`. */
  async ask(to: string, content: unknown = '', options: MessageOptions = {}): Promise<Message> {
    const [request, attempts] = this.#message(path('messages'), to, content, options);
    const { answer } = await this.#call(request, attempts, attempts.isRepeatable ? ATTEMPT_MS : WAIT_MS_MAX);
    if (!answer) throw new ReplyExpired();
    return new Message(answer).checked();
  }

  /** As `ask`, with the parts of the reply. The first read sends the message. `timeout` applies to each event. */
  stream(to: string, content: unknown = '', { after, ...options }: MessageOptions & StreamOptions = {}): Stream {
    const [request, attempts] = this.#message(path('replies', 'stream'), to, content, options);
    if (after && !options.idempotencyKey) {
      throw new TypeError('`after` needs the `idempotencyKey` of the stream that it continues');
    }
    return new Stream(this.#transport, attempts, waiting(request, WAIT_MS_MAX), after, (id) =>
      this.#isRun(id, attempts),
    );
  }

  /** The parts of a run from its start, or after an `eventId`. Also works when the run has ended. */
  streamRun(run: string, { after, ...options }: StreamOptions = {}): Stream {
    const [request, attempts] = [get(path('runs', run, 'stream')), this.#attempts(options)];
    return new Stream(this.#transport, attempts, request, after, (id) => this.#isRun(id, attempts));
  }

  async getRun(run: string, options: CallOptions = {}): Promise<Run> {
    return new Run(await this.#call(get(path('runs', run)), this.#attempts(options)));
  }

  /** Returns the run when it has ended, however that was; with `until: 'waiting'` also when it waits. */
  async waitRun(
    run: string,
    { until = 'ended', ...options }: CallOptions & { until?: 'ended' | 'waiting' } = {},
  ): Promise<Run> {
    if (until !== 'ended' && until !== 'waiting') {
      throw new TypeError(`until: expected \`ended\` or \`waiting\`, not \`${until}\``);
    }
    const [attempts, begun] = [this.#attempts(options), performance.now()];
    let seen: { state: string; at: number } | undefined;
    for (;;) {
      try {
        let found = new Run(await this.#call(get(`${path('runs', run)}?brief=true`), attempts));
        // The brief form lacks the approvals.
        if (found.state === until) found = new Run(await this.#call(get(path('runs', run)), attempts));
        if (found.hasEnded || found.state === until) return found;
        seen = { state: found.state, at: performance.now() };
      } catch (error) {
        if (!hasStatus(error, 404) || !seen || performance.now() - seen.at > MISSING_RUN_MS_MAX) throw error;
      }
      if (attempts.msLeft === 0)
        throw new Timeout(`run ${run} is still \`${seen.state}\` after ${attempts.timeout} ms`);
      const pause = Math.min(Math.max((performance.now() - begun) / 4, POLL_MS_MIN), POLL_MS_MAX);
      await attempts.sleep(Math.min(pause, attempts.msLeft));
    }
  }

  /** The newest first, without queued ones. */
  async listRuns({ state, ...options }: ListOptions & { state?: Run['state'] } = {}): Promise<Page<Run>> {
    return this.#page('runs', { state }, options, (fields) => new Run(fields));
  }

  /** Returns when the cancellation is stored. `force` does not let the program compensate. */
  async cancelRun(
    run: string,
    { reason, message, force, ...options }: RefusalOptions & { force?: boolean } = {},
  ): Promise<void> {
    await this.#call(post(path('runs', run, 'cancel'), { reason, message, force }), this.#attempts(options));
  }

  /** The run must have started the promise. Its first value stands. */
  async resolvePromise(run: string, name: string, content: unknown = '', options: CallOptions = {}): Promise<void> {
    await this.#call(post(path('runs', run, 'promises', name), encodeContent(content)[0]), this.#attempts(options));
  }

  /** The statement of an ended run, with its proof from the audit log. */
  async getReceipt(run: string, options: CallOptions = {}): Promise<Fields> {
    return this.#call(get(path('runs', run, 'receipt')), this.#attempts(options));
  }

  /** The pending approvals that this key may decide, without their contents. */
  async listApprovals(options: ListOptions = {}): Promise<Page<Approval>> {
    return this.#page('approvals', {}, options, (fields) => new Approval(fields));
  }

  /** With the exact content of the held call. */
  async getApproval(approval: string, options: CallOptions = {}): Promise<Approval> {
    return new Approval(await this.#call(get(path('approvals', approval)), this.#attempts(options)));
  }

  /** Given an `Approval` instead of an id, the node approves only a call with its digest. */
  async approve(approval: Pick<Approval, 'id' | 'digest'> | string, options: DecisionOptions = {}): Promise<Approval> {
    return this.#decide(approval, true, options);
  }

  /** The held call fails as `denied`, with `message`. */
  async refuse(approval: Pick<Approval, 'id' | 'digest'> | string, options: RefusalOptions = {}): Promise<Approval> {
    return this.#decide(approval, false, options);
  }

  async #decide(
    approval: Pick<Approval, 'id' | 'digest'> | string,
    isApproved: boolean,
    { reason, message, ...options }: RefusalOptions,
  ): Promise<Approval> {
    const { id, digest } = typeof approval === 'string' ? { id: approval, digest: undefined } : approval;
    const request = post(path('approvals', id, isApproved ? 'approve' : 'refuse'), { reason, message, digest });
    const attempts = this.#attempts(options);
    try {
      return new Approval(await this.#call(request, attempts));
    } catch (error) {
      if (!hasStatus(error, 409) || !attempts.mayHaveArrived) throw error;
      // The conflict can be with the same decision, whose response was lost.
      const { principal } = await this.#call(get(path('whoami')), attempts);
      const found = await this.getApproval(id, options);
      const isOwn = found.decisions.some(({ by, approved }) => by === principal && approved === isApproved);
      if (isOwn && (digest === undefined || digest === found.digest)) return found;
      throw error;
    }
  }

  async #isRun(message: string, { signal }: Attempts): Promise<boolean> {
    try {
      await this.#call(get(`${path('runs', message)}?brief=true`), this.#attempts({ signal }));
      return true;
    } catch (error) {
      if (hasStatus(error, 404)) return false;
      throw error;
    }
  }

  async #page<Item>(
    kind: string,
    filter: Fields,
    { tenant, agent, entity, limit, cursor, ...options }: ListOptions,
    parse: (fields: Fields) => Item,
  ): Promise<Page<Item>> {
    const [attempts, missing] = [this.#attempts(options), new Set<string>()];
    for (;;) {
      const query = Object.entries({ ...filter, tenant, agent, entity, limit, cursor }).flatMap(([name, value]) =>
        value === undefined ? [] : [`${name}=${encodeURIComponent(value)}`],
      );
      const page = await this.#call(get(`${path(kind)}?${query.join('&')}`.replace(/\?$/, '')), attempts);
      for (const node of page.missing_nodes ?? []) missing.add(node);
      cursor = page.next ?? undefined;
      // A node searches a bounded number of items for a page, which can therefore be empty before the last.
      if (page.items.length > 0 || !cursor || attempts.msLeft === 0) {
        return { items: page.items.map(parse), next: cursor, missingNodes: [...missing].sort() };
      }
    }
  }

  #attempts(options: CallOptions, isRepeatable = true): Attempts {
    checkOptions(options, ['timeout', 'signal']);
    return new Attempts(this.#nodes, options.timeout ?? this.#timeout, options.signal, isRepeatable);
  }

  #message(path: string, to: string, content: unknown, options: MessageOptions): [Request, Attempts] {
    const names = ['idempotencyKey', 'durable', 'conversation', 'performative', 'contentType', 'timeout', 'signal'];
    checkOptions(options, names);
    const { idempotencyKey: key, durable = true, conversation, performative, contentType, timeout, signal } = options;
    if (key !== undefined && !durable) throw new TypeError('a message with an `idempotencyKey` is durable');
    if (key !== undefined && !(typeof key === 'string' && /^[!-~]{1,128}$/.test(key))) {
      throw new TypeError('idempotencyKey: expected 1 to 128 visible ASCII characters');
    }
    const [fields, defaultType] = encodeContent(content);
    const delivery = durable ? 'at-least-once' : 'at-most-once';
    const body = { to, ...fields, content_type: contentType ?? defaultType, performative, conversation, delivery };
    const headers = durable ? { 'idempotency-key': key ?? crypto.randomUUID() } : undefined;
    return [{ ...post(path, body), headers }, this.#attempts({ timeout, signal }, durable)];
  }

  /** The document of the first successful response. With `waitMs`, each request waits that long for a reply. */
  async #call(request: Request, attempts: Attempts, waitMs?: number): Promise<Fields> {
    try {
      for (;;) {
        const ms = Math.min(waitMs ?? ATTEMPT_MS, attempts.msLeft);
        const silenceMs = Math.min(ms + GRACE_MS, attempts.msLeft + 1000);
        try {
          const sent = waitMs ? waiting(request, ms) : request;
          return await this.#transport.document(attempts.node, sent, silenceMs, attempts.signal);
        } catch (error) {
          await attempts.sleep(attempts.failed(error));
        }
      }
    } catch (error) {
      if (error instanceof CaxtonError) error.idempotencyKey = request.headers?.['idempotency-key'];
      throw error;
    }
  }
}

const get = (path: string): Request => ({ method: 'GET', path });
const post = (path: string, body: Fields): Request => ({ method: 'POST', path, body });

const waiting = (request: Request, ms: number): Request => ({
  ...request,
  body: { ...request.body, wait_ms: Math.max(Math.ceil(ms), 1) },
});

const hasStatus = (error: unknown, status: number): boolean => error instanceof ApiError && error.status === status;

function path(...segments: string[]): string {
  for (const segment of segments) {
    // SECURITY: these would change the path, also when they are escaped.
    if (typeof segment !== 'string' || ['', '.', '..'].includes(segment)) {
      throw new TypeError(`expected an id or a name, not \`${segment}\``);
    }
  }
  return `/api/v1/${segments.map(encodeURIComponent).join('/')}`;
}

// A reply in parts, over any number of connections.
//
// A node stores the parts of a run, and their events have ids of the form `EPOCH-COUNT`. A request with the last such id
// continues after it. Other parts have plain numbers as ids, and are gone if no client was connected when they were sent.
// A stream that may have missed one throws `PartsLost`, because a text with a gap would look complete.

import type { Attempts } from './attempts.js';
import { ApiError, CaxtonError, NoResponse, PartsLost, ReplyExpired } from './errors.js';
import { EventParser, type ServerEvent } from './events.js';
import { type Fields, Message, Part, type Reset } from './records.js';
import { type Request, type Transport, parseObject } from './transport.js';

const STORED_ID = /^\d+-(\d+)$/;

/** A node sends a comment every 15 s. After two that are missing, the next node is tried. */
const SILENCE_MS_MAX = 35_000;

/** The limit of the API for `wait_ms`. */
export const WAIT_MS_MAX = 600_000;

const NOT_STORED =
  'the stream was interrupted or repeated, and its parts are not stored: deploy the agent with a journal';

/** Yields each `Part` once, and a `Reset` if earlier ones have become invalid. Leaving the loop closes the connection. */
export class Stream implements AsyncIterable<Part | Reset> {
  readonly idempotencyKey?: string;
  /** The valid parts that this stream has received. */
  readonly parts: Part[] = [];
  /** The final reply, once the stream has ended. A run need not have one. */
  reply?: Message;
  readonly #transport: Transport;
  readonly #attempts: Attempts;
  readonly #request: Request;
  readonly #isRun: (message: string) => Promise<boolean>;
  readonly #events = this.#follow();
  #position?: string;
  /** The parts before `after`. */
  #skipped: number;
  #hasEnded = false;

  constructor(
    transport: Transport,
    attempts: Attempts,
    request: Request,
    after: string | undefined,
    isRun: (message: string) => Promise<boolean>,
  ) {
    const position = STORED_ID.exec(after ?? '');
    if (after && !position) throw new TypeError('after: expected the `eventId` of a part of a run');
    this.idempotencyKey = request.headers?.['idempotency-key'];
    this.#transport = transport;
    this.#attempts = attempts;
    this.#request = request;
    this.#isRun = isRun;
    this.#position = after || undefined;
    this.#skipped = Number(position?.[1] ?? 0);
  }

  /** The text of `parts`. A character can be split between two of them. */
  get text(): string {
    const decoder = new TextDecoder('utf-8', { ignoreBOM: true });
    return this.parts.map((part) => decoder.decode(part.bytes, { stream: true })).join('') + decoder.decode();
  }

  [Symbol.asyncIterator](): AsyncIterator<Part | Reset> {
    return this.#events;
  }

  async *#follow(): AsyncGenerator<Part | Reset, void> {
    try {
      this.#attempts.restart();
      while (!this.#hasEnded) {
        try {
          yield* this.#connect();
        } catch (error) {
          if (this.#hasEnded) throw error;
          const pause = this.#attempts.failed(error);
          if (this.parts.length > 0 && !this.#position) throw new PartsLost(NOT_STORED, { cause: error });
          await this.#attempts.sleep(pause);
        }
      }
    } catch (error) {
      if (error instanceof CaxtonError) error.idempotencyKey = this.idempotencyKey;
      throw error;
    }
  }

  async *#connect(): AsyncGenerator<Part | Reset, void> {
    const attempts = this.#attempts;
    const headers = { ...this.#request.headers, ...(this.#position && { 'last-event-id': this.#position }) };
    // The response begins only with the first part, so a request that cannot be repeated has to wait for it.
    const silenceMs = Math.min(attempts.msLeft + 100, attempts.isRepeatable ? SILENCE_MS_MAX : WAIT_MS_MAX);
    const { node, signal } = attempts;
    const parser = new EventParser();
    for await (const chunk of this.#transport.read(node, { ...this.#request, headers }, silenceMs, signal)) {
      for (const event of parser.feed(chunk)) {
        signal?.throwIfAborted();
        const found = await this.#accept(event);
        if (this.#hasEnded) return;
        if (found) {
          yield found;
          attempts.restart();
        }
      }
      if (attempts.msLeft === 0) throw attempts.timedOut();
    }
    throw new NoResponse(`${node}: the stream has ended before its result`);
  }

  async #accept({ name, id, data }: ServerEvent): Promise<Part | Reset | undefined> {
    if (name === 'lagged') {
      throw new PartsLost('the client has read too slowly, and the node has dropped parts that it does not store');
    }
    const fields = parseObject(data);
    if (!fields) throw new CaxtonError('an event of the stream is not a JSON object');
    if (STORED_ID.test(id)) this.#position = id;
    if (fields.problem) throw new ApiError(fields.problem);
    if (fields.reset) {
      const keep: number = fields.reset.keep;
      this.#skipped = Math.min(this.#skipped, keep);
      this.parts.splice(keep - this.#skipped);
      return { type: 'reset', eventId: id, keep, text: '' };
    }
    if (fields.part) {
      if (!this.#position && this.#attempts.mayHaveArrived) throw new PartsLost(NOT_STORED);
      this.parts.push(new Part(id, fields.part));
      return this.parts.at(-1);
    }
    if (fields.sent) {
      this.#hasEnded = true;
      await this.#end(fields.sent);
    }
    return undefined;
  }

  async #end({ answer, state, message, duplicate }: Fields): Promise<void> {
    if (answer) {
      this.reply = new Message(answer);
      this.reply.checked();
    } else if (state === 'failed' || state === 'cancelled') {
      throw new CaxtonError(`run ${message} has ended as \`${state}\` without a reply`);
    } else if (!state) {
      throw new ReplyExpired();
    }
    // Without an id of a stored part, this is a run without parts, or the parts were sent to an earlier request.
    const isRepeated: boolean = duplicate || this.#attempts.mayHaveArrived;
    if (isRepeated && !this.#position && !(await this.#isRun(message))) throw new PartsLost(NOT_STORED);
  }
}

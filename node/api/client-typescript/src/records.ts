// The results of calls. `fields` has the whole document of the REST API, also fields of later versions.

import { AgentError } from './errors.js';

/** A JSON object of the REST API. */
export type Fields = Record<string, any>;

/** Bytes that `String.fromCharCode` takes at once. */
const CHUNK_BYTES = 8192;

/** The field of the API for text, bytes or a JSON value, and the media type. */
export function encodeContent(content: unknown): [Fields, string] {
  if (typeof content === 'string') {
    // A cut text can end with half of a surrogate pair, which is no valid JSON string for a node.
    return [{ content: content.replace(/[\ud800-\udfff]/gu, '\ufffd') }, 'text/plain'];
  }
  if (content instanceof ArrayBuffer) return encodeContent(new Uint8Array(content));
  if (ArrayBuffer.isView(content)) {
    const bytes = new Uint8Array(content.buffer, content.byteOffset, content.byteLength);
    let binary = '';
    for (let at = 0; at < bytes.length; at += CHUNK_BYTES) {
      binary += Reflect.apply(String.fromCharCode, undefined, bytes.subarray(at, at + CHUNK_BYTES));
    }
    return [{ content_base64: btoa(binary) }, 'application/octet-stream'];
  }
  const json: string | undefined = JSON.stringify(content);
  // A Blob, Map, Promise or stream would become `{}`.
  const kind = Object.prototype.toString.call(content).slice(8, -1);
  if (json === undefined || (json === '{}' && kind !== 'Object')) {
    throw new TypeError(`content: expected text, bytes or a value that JSON can encode, not ${kind}`);
  }
  return [{ content: json }, 'application/json'];
}

/** The content of a message, a part or a held call. */
export class Content {
  /** As UTF-8. Other bytes become U+FFFD. */
  readonly text: string;
  readonly #bytes?: Uint8Array;

  constructor({ content, content_base64 }: Fields) {
    if (typeof content === 'string') {
      this.text = content;
      return;
    }
    const binary = atob(content_base64 ?? '');
    this.#bytes = new Uint8Array(binary.length).map((_, at) => binary.charCodeAt(at));
    this.text = new TextDecoder().decode(this.#bytes);
  }

  get bytes(): Uint8Array {
    return this.#bytes ?? new TextEncoder().encode(this.text);
  }

  json<Value = any>(): Value {
    return JSON.parse(this.text);
  }
}

/** Hides `fields` from `console.log` and `JSON.stringify`, which would show each value twice. */
function keepFields(record: object, fields: Fields): void {
  Object.defineProperty(record, 'fields', { value: fields });
}

/** A reply of an agent. */
export class Message extends Content {
  readonly id: string;
  readonly performative: string;
  readonly sender: string;
  readonly conversation: string;
  readonly contentType: string;
  declare readonly fields: Fields;

  constructor(fields: Fields) {
    super(fields);
    this.id = fields.id;
    this.performative = fields.performative;
    this.sender = fields.sender;
    this.conversation = fields.conversation;
    this.contentType = fields.content_type;
    keepFields(this, fields);
  }

  /** This reply, unless it says that the agent has not done what was requested. */
  checked(): this {
    if (['failure', 'refuse', 'not-understood'].includes(this.performative)) throw new AgentError(this);
    return this;
  }
}

/** An accepted message. With a journal, `id` is also that of its run. */
export interface Sent {
  id: string;
  conversation: string;
  trace: string;
  idempotencyKey?: string;
}

/** A part of a streamed reply. */
export class Part extends Content {
  readonly type = 'part';
  readonly contentType: string;

  constructor(
    readonly eventId: string,
    fields: Fields,
  ) {
    super(fields);
    this.contentType = fields.content_type;
  }
}

/** The run repeats a call after a crash. Only its first `keep` parts stay valid. */
export interface Reset {
  type: 'reset';
  eventId: string;
  keep: number;
  /** Empty, so that code which reads the text of every event does not fail at a crash. */
  text: '';
}

/** A call that a policy holds. Only `getApproval` returns its content. */
export class Approval extends Content {
  readonly id: string;
  readonly run: string;
  readonly agent: string;
  readonly state: 'pending' | 'approved' | 'refused' | 'expired' | 'withdrawn';
  readonly target: string;
  readonly digest: string;
  readonly decisions: { by: string; at: string; approved: boolean; reason: string; message?: string }[];
  declare readonly fields: Fields;

  constructor(fields: Fields) {
    super(fields);
    this.id = fields.id;
    this.run = fields.run;
    this.agent = fields.agent;
    this.state = fields.state;
    this.target = fields.target;
    this.digest = fields.digest;
    this.decisions = fields.decisions ?? [];
    keepFields(this, fields);
  }
}

/** The handling of a durable message by an agent with a journal. Lists have no `approvals` and no `result`. */
export class Run {
  readonly id: string;
  readonly agent: string;
  readonly state: 'queued' | 'running' | 'waiting' | 'succeeded' | 'failed' | 'cancelled';
  readonly waitsFor: string[];
  readonly approvals: Approval[];
  readonly result?: Message;
  declare readonly fields: Fields;

  constructor(fields: Fields) {
    this.id = fields.id;
    this.agent = fields.agent;
    this.state = fields.state;
    this.waitsFor = fields.waits_for ?? [];
    this.approvals = (fields.approvals ?? []).map((approval: Fields) => new Approval(approval));
    this.result = fields.result ? new Message(fields.result) : undefined;
    keepFields(this, fields);
  }

  get hasEnded(): boolean {
    return ['succeeded', 'failed', 'cancelled'].includes(this.state);
  }
}

/** Items of a list. `next` is the `cursor` of the next page. The items of `missingNodes` are missing. */
export interface Page<Item> {
  items: Item[];
  next?: string;
  missingNodes: string[];
}

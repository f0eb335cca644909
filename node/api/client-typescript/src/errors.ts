// The errors of a call. None contains the API key. A call that its `signal` aborts throws the signal's reason instead.

import type { Message } from './records.js';

export class CaxtonError extends Error {
  override name = 'CaxtonError';
  /** Set if the call's message may still have a reply to wait for. A call with this key continues the same request. */
  idempotencyKey?: string;
}

/** Problem details (RFC 9457), as a node writes them. */
export interface Problem {
  status: number;
  detail: string;
  code?: string;
  reason?: string | null;
  remedy?: string;
  trace_id?: string;
}

/** A node has refused the request. Programs read `code` and `reason`; the texts are for people. */
export class ApiError extends CaxtonError {
  override name = 'ApiError';
  readonly status: number;
  readonly code?: string;
  readonly reason?: string;
  readonly detail: string;
  readonly remedy?: string;
  readonly traceId?: string;
  /** In milliseconds. */
  readonly retryAfter: number;

  constructor({ status, code, reason, detail, remedy, trace_id }: Problem, retryAfter = 0) {
    super(`${code ?? status}: ${detail}${remedy ? `; ${remedy}` : ''}`);
    this.status = status;
    this.code = code;
    this.reason = reason ?? undefined;
    this.detail = detail;
    this.remedy = remedy;
    this.traceId = trace_id;
    this.retryAfter = retryAfter;
  }
}

/** The reply is a `failure`, `refuse` or `not-understood`. */
export class AgentError extends CaxtonError {
  override name = 'AgentError';

  constructor(readonly reply: Message) {
    super(`${reply.performative} from ${reply.sender}: ${reply.text.slice(0, 1000)}`);
  }
}

/** A node was not reached, is not trusted, or has not responded completely. */
export class NoResponse extends CaxtonError {
  override name = 'NoResponse';
  readonly mayHaveArrived: boolean;
  readonly isUntrusted: boolean;

  constructor(text: string, { mayHaveArrived = true, isUntrusted = false } = {}) {
    super(text);
    this.mayHaveArrived = mayHaveArrived;
    this.isUntrusted = isUntrusted;
  }
}

/** The time of the call has passed. Its request may still take effect. */
export class Timeout extends CaxtonError {
  override name = 'Timeout';
}

/** The message was handled earlier, and its reply is no longer stored. */
export class ReplyExpired extends CaxtonError {
  override name = 'ReplyExpired';

  constructor() {
    super('the message was handled earlier, and its reply is no longer stored');
  }
}

/** A stream was interrupted, and its parts are not stored. `ask` with the same key returns the reply. */
export class PartsLost extends CaxtonError {
  override name = 'PartsLost';
}

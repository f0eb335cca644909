// The errors of the contract. A node throws them, and an agent may throw them to refuse a message.

/** Each error has the tag that the contract gives it. */
export class ContractError extends Error {
  /** @type {string} */
  tag = 'failed';
  get name() {
    return this.constructor.name;
  }
}
export class Denied extends ContractError {
  tag = 'denied';
}
export class NotFound extends ContractError {
  tag = 'not-found';
}
export class Quota extends ContractError {
  tag = 'quota';
}
export class Invalid extends ContractError {
  tag = 'invalid';
}
export class Failed extends ContractError {}

/** An error with a stable word for its cause. Uncaught, it fails the reaction as `Failed` does. */
class KindError extends Failed {
  /** @param {string} kind @param {string} [reason] */
  constructor(kind, reason = '') {
    super(`${kind}: ${reason}`);
    this.kind = kind;
    this.reason = reason;
  }
}

/** A call has no reply. */
export class CallError extends KindError {}
/** An HTTP request has no response. */
export class FetchError extends KindError {}
/** A prompt has no completion. */
export class ModelError extends KindError {}

/** Causes can form a cycle. */
const CAUSES_MAX = 8;

/**
 * The error for a cancellation, if it is this one or one of its causes: libraries wrap the errors of `fetch`. By the text,
 * because the error of a blocking call of a tool has no kind.
 * @param {any} error
 */
export function cancellationIn(error) {
  for (let depth = 0; depth < CAUSES_MAX && error instanceof Error; depth++, error = error.cause) {
    if (error instanceof Failed && error.message.startsWith('cancelled: ')) return error;
  }
  return undefined;
}

/** @param {unknown} error */
export const isCancelled = (error) => cancellationIn(error) !== undefined;

const ALL = [Denied, NotFound, Quota, Invalid, Failed];

/**
 * The error for an `agent-error` of the contract, or for one of its records with a kind and a reason.
 * @param {{ tag: string, val: string } | { kind: string, reason: string }} payload
 * @param {typeof CallError} ForRecord
 */
export function errorOf(payload, ForRecord) {
  if ('kind' in payload) return new ForRecord(payload.kind, payload.reason);
  const Kind = ALL.find((Kind) => new Kind().tag === payload.tag) ?? Failed;
  return new Kind(payload.val);
}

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

/**
 * The error for a cancellation, if it is this one or among its causes: libraries wrap the errors of `fetch`, and
 * `Promise.any` collects them. By the text, because the error of a blocking call of a tool has no kind.
 * @param {unknown} error
 */
export function cancellationIn(error) {
  // Causes can form a cycle, and the loop also visits what is added to the set.
  const found = new Set([error]);
  for (const one of found) {
    if (one instanceof Failed && one.message.startsWith('cancelled: ')) return one;
    if (!(one instanceof Error)) continue;
    const { cause, errors, error, suppressed } = /** @type {any} */ (one);
    for (const inner of [cause, error, suppressed, ...(Array.isArray(errors) ? errors : [])]) found.add(inner);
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

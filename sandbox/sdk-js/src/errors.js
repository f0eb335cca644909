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

/** A call has no reply. Uncaught, it fails the reaction as `Failed` does. */
export class CallError extends Failed {
  /** @param {string} kind @param {string} [reason] */
  constructor(kind, reason = '') {
    super(`${kind}: ${reason}`);
    this.kind = kind;
    this.reason = reason;
  }
}

const ALL = [Denied, NotFound, Quota, Invalid, Failed];

/**
 * The error for an `agent-error` or a `call-error` of the contract.
 * @param {{ tag: string, val: string } | { kind: string, reason: string }} payload
 */
export function errorOf(payload) {
  if ('kind' in payload) return new CallError(payload.kind, payload.reason);
  const Kind = ALL.find((Kind) => new Kind().tag === payload.tag) ?? Failed;
  return new Kind(payload.val);
}

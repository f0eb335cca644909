// The engine has a `u64` of the contract as a BigInt, and traps on a number. The SDK and its fake node have numbers, which are exact
// for every time and count. These functions convert each record that contains a `u64`: `…Out` for the engine, and `…In` from it.

/** @typedef {import('../host.js').Due} Due */

/** @param {number | undefined} number */
function u64(number) {
  if (number === undefined) return undefined;
  if (!(number >= 0)) throw new RangeError(`expected a number that is not negative, not ${number}`);
  return BigInt(number);
}

/** Most messages have no deadline, and are not copied. @param {import('../../index.js').Outgoing} message @returns {any} */
export const messageOut = (message) =>
  message.replyBy === undefined ? message : { ...message, replyBy: u64(message.replyBy) };

/** @param {Due} due @returns {any} */
export const dueOut = ({ tag, val }) => ({ tag, val: u64(val) });

/** @param {{ timeoutMs: number | undefined }} request @returns {any} */
export const requestOut = (request) => ({ ...request, timeoutMs: u64(request.timeoutMs) });

/** @param {import('../host.js').Limits} limits @returns {any} */
export const limitsOut = (limits) => ({
  ...limits,
  expiresInMs: u64(limits.expiresInMs),
  maxMessageBytes: u64(limits.maxMessageBytes),
});

/** Changes a record that the engine has just made. @param {...string} names @returns {<T>(record: T) => T} */
const withNumbers =
  (...names) =>
  (/** @type {any} */ record) => {
    for (const name of names) if (typeof record[name] === 'bigint') record[name] = Number(record[name]);
    return record;
  };

export const messageIn = withNumbers('replyBy');
export const timerIn = withNumbers('dueMs');
export const completionIn = withNumbers('inputTokens', 'outputTokens');

/** An event of a task, or a piece of a completion. @template {{ tag: string, val?: unknown }} T @param {T} event */
export function eventIn(event) {
  if (event.tag === 'reply') messageIn(event.val);
  else if (event.tag === 'completion' || event.tag === 'done') completionIn(event.val);
  return event;
}

// One reaction of an agent.

import { ContractError } from './errors.js';
import { isReacting, reacting } from './host.js';
import { describe } from './logs.js';
import { HEALTH_CONTENT_TYPE, outgoing } from './messages.js';
import { nameOf } from './text.js';

/** The reason why a program has no asynchronous code. */
export const NO_JOBS = 'the engine runs no promise jobs, so their writes and exceptions would be lost';

/**
 * The error for the first promise of the current reaction.
 * @type {TypeError | undefined}
 */
let promiseError;

/** Fails the current reaction when it returns. An exception here could be caught, or only reject the promise. */
export function refusePromise() {
  if (isReacting()) promiseError ??= new TypeError(`a reaction cannot use \`async\` or promises: ${NO_JOBS}`);
}

/**
 * The function of an agent.
 * @param {import('../index.js').Program} program
 * @returns {(message: any) => unknown}
 */
export function handlerOf(program) {
  if (typeof program === 'function') {
    if (!/^class[\s{]/.test(String(program))) return program;
    throw new TypeError('an agent cannot be a class: export an instance of it that has the method `handle`');
  }
  if (typeof program?.handle === 'function') return (message) => program.handle(message);
  throw new TypeError(`an agent is a function of one message, or an object with \`handle\`, not ${nameOf(program)}`);
}

/**
 * Runs one reaction: answers a health probe, and passes any other message to the agent. An exception that is no error of
 * the contract is reported with its place, and thrown again.
 * @param {(message: any) => unknown} handle
 * @param {import('./messages.js').Message} message
 * @param {import('./host.js').Host} host
 */
export function react(handle, message, host) {
  if (message.contentType === HEALTH_CONTENT_TYPE) {
    // A health message that is itself an answer gets none, or two agents would answer each other for ever.
    return message.isAnswer ? [] : [message.reply('inform', '{"status":"ok"}', { contentType: HEALTH_CONTENT_TYPE })];
  }
  return reacting(host, () => {
    const outer = promiseError;
    promiseError = undefined;
    try {
      const answers = outgoing(handle(message));
      if (promiseError) throw promiseError;
      return answers;
    } catch (exception) {
      if (!(exception instanceof ContractError)) host.report(describe(exception));
      throw exception;
    } finally {
      promiseError = outer;
    }
  });
}

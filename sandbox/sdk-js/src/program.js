// One reaction of an agent: to a health probe, a step of a migration, or any other message.

import { ContractError, Failed, cancellationIn } from './errors.js';
import { describe } from './logs.js';
import { HEALTH_CONTENT_TYPE, MIGRATE_CONTENT_TYPE, outgoing } from './messages.js';
import { encode, nameOf, toText } from './text.js';

const STUCK =
  'the reaction waits for a promise that nothing can settle; one that a variable has kept from an earlier message never is';

/** The contract's limits for the format of keys and for the cursor of a migration. */
const FORMAT_MAX = 2 ** 32 - 1;
const CURSOR_BYTES_MAX = 1024;

/**
 * The declarations of a program.
 * @typedef {object} Agent
 * @property {(message: any) => unknown} handle
 * @property {number} stateFormat
 * @property {((from: number, cursor: string | undefined) => unknown) | undefined} migrate
 */

/**
 * The declarations of a handler or of a module. A module's exports precede the properties of its handler.
 * @param {any} program
 * @returns {Agent}
 */
export function agentOf(program) {
  const isModule = program?.[Symbol.toStringTag] === 'Module' && 'default' in program;
  const handler = isModule ? program.default : program;
  const handle = handlerOf(handler);
  const declared = program.stateFormat ?? handler.stateFormat;
  const stateFormat = declared ?? 1;
  if (!Number.isInteger(stateFormat) || stateFormat < 1 || stateFormat > FORMAT_MAX) {
    throw new TypeError(`stateFormat: expected a whole number from 1 to ${FORMAT_MAX}`);
  }
  const owner = program.migrate === undefined ? handler : program;
  const migrate = typeof owner.migrate === 'function' ? owner.migrate.bind(owner) : undefined;
  if (migrate && declared === undefined) {
    throw new TypeError('`migrate` would never run: export `stateFormat`, the format to which it converts the keys');
  }
  return { handle, stateFormat, migrate };
}

/**
 * The function of an agent.
 * @param {import('../index.js').Handler} program
 * @returns {(message: any) => unknown}
 */
function handlerOf(program) {
  if (typeof program === 'function') {
    if (!/^class[\s{]/.test(String(program))) return program;
    throw new TypeError('an agent cannot be a class: export an instance of it that has the method `handle`');
  }
  if (typeof program?.handle === 'function') return (message) => program.handle(message);
  throw new TypeError(`an agent is a function of one message, or an object with \`handle\`, not ${nameOf(program)}`);
}

/**
 * Begins one reaction: answers a health probe, passes a step of a migration to `migrate`, and any other message to the
 * handler. Returns their result, which can be a promise.
 * @param {Agent} agent
 * @param {import('./messages.js').Message} message
 */
export function react(agent, message) {
  if (message.contentType === HEALTH_CONTENT_TYPE) {
    // A health message that is itself an answer gets none, or two agents would answer each other for ever.
    if (message.isAnswer) return [];
    const health = agent.stateFormat === 1 ? { status: 'ok' } : { status: 'ok', state_format: agent.stateFormat };
    return [message.reply('inform', JSON.stringify(health), { contentType: HEALTH_CONTENT_TYPE })];
  }
  const { handle } = agent;
  // SECURITY: only the node starts a migration. Another sender could run it again on migrated keys.
  const isMigration =
    message.sender === 'node' && message.performative === 'request' && message.contentType === MIGRATE_CONTENT_TYPE;
  return isMigration ? migrateStep(agent, message) : handle(message);
}

/**
 * Ends a reaction whose loop has its outcome, and returns its messages. An exception that is no error of the contract is
 * reported with its place, and thrown again.
 * @param {import('./host.js').Scope} scope
 */
export function finish(scope) {
  const { outcome = { error: new Error(STUCK) } } = scope.loop;
  scope.isOver = true;
  try {
    if ('error' in outcome) throw outcome.error;
    return outgoing(outcome.value);
  } catch (thrown) {
    // A library's own error for a cancellation is no fault of the program, which the node would retry.
    const exception = thrown instanceof ContractError ? thrown : (cancellationIn(thrown) ?? thrown);
    if (!(exception instanceof ContractError)) scope.host.report(describe(exception));
    throw exception;
  }
}

/**
 * Runs one step of a migration. The request has `{"from":1,"to":2}`, and from the second step on a line feed and the cursor.
 * @param {Agent} agent
 * @param {import('./messages.js').Message} request
 */
function migrateStep({ migrate }, request) {
  const [formats, ...lines] = request.text.split('\n');
  const { from, to } = JSON.parse(formats);
  if (!migrate) throw new Failed(`the program has no \`migrate\` to convert its keys from format ${from} to ${to}`);
  const next = migrate(from, lines.length > 0 ? lines.join('\n') : undefined);
  return next instanceof Promise ? next.then((cursor) => stepReply(request, cursor)) : stepReply(request, next);
}

/** @param {import('./messages.js').Message} request @param {unknown} next The result of `migrate`. */
function stepReply(request, next) {
  const options = { contentType: MIGRATE_CONTENT_TYPE };
  if (next === undefined || next === null) return request.reply('inform', '', options);
  const cursor = encode(toText(next, 'the cursor of `migrate`'));
  if (cursor.length === 0 || cursor.length > CURSOR_BYTES_MAX) {
    throw new RangeError(`the cursor of \`migrate\`: expected 1 to ${CURSOR_BYTES_MAX} bytes, not ${cursor.length}`);
  }
  return request.reply('agree', cursor, options);
}

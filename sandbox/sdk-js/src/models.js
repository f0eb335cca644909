// The language models of the tenant. Turns are plain objects, so that a program can store a conversation as JSON.

import { Denied, Invalid, NotFound } from './errors.js';
import { current, currentScope } from './host.js';
import { nameOf, toText, wellFormed, withOnly } from './text.js';
import { callTool, objectText, rawToolOf } from './tools.js';

/**
 * @typedef {import('../index.js').Completion} Completion
 * @typedef {import('../index.js').ToolCall} ToolCall
 * @typedef {import('../index.js').Turn} Turn
 *
 * The contract's forms of a prompt, a completion and a piece.
 * @typedef {object} RawPrompt
 * @property {string} model
 * @property {(Turn & { toolCalls: ToolCall[] })[]} turns
 * @property {import('./tools.js').RawTool[]} tools
 * @property {number | undefined} maxTokens
 * @property {number | undefined} temperature
 * @property {RawOptions} [options] Not a field of the contract's prompt: `setOptions` passes them.
 *
 * @typedef {{ images: [number, string][], toolChoice: string | undefined, schema: string | undefined }} RawOptions
 * @typedef {Omit<Completion, 'turn'>} RawCompletion
 * @typedef {{ tag: 'text', val: string } | { tag: 'done', val: RawCompletion }} Piece
 */

const OPTIONS = ['system', 'tools', 'maxTokens', 'temperature', 'toolChoice', 'schema'];
const ROLES = ['system', 'user', 'assistant', 'tool'];
const TURN_FIELDS = ['role', 'text', 'images', 'toolCalls', 'toolCallId'];

/** The contract's limit for `max-tokens` and `dimensions`. */
const COUNT_MAX = 2 ** 32 - 1;

/** @type {typeof import('../index.js').complete} */
export const complete = (model, prompt, options) =>
  completionOf(current().external.complete(promptOf(model, prompt, options)));

/** @type {typeof import('../index.js').stream} */
export const stream = (model, prompt, options) => new Stream(promptOf(model, prompt, options));

/** @type {typeof import('../index.js').embed} */
export function embed(model, texts, options = {}) {
  const { dimensions } = withOnly(['dimensions'], options);
  checkCount(dimensions, 'dimensions');
  const vectors = current().external.embed(toText(model, 'model'), textsOf(texts, 'texts'), dimensions);
  return Array.from(vectors, (vector) => Array.from(vector));
}

class Stream {
  #scope = currentScope();
  /** Absent once the stream has ended. @type {number | undefined} */
  #id;
  /** @type {Completion | undefined} */
  #completion;

  /** @param {RawPrompt} prompt */
  constructor(prompt) {
    this.#id = this.#scope.host.external.start(prompt);
  }

  *[Symbol.iterator]() {
    try {
      for (let text; (text = this.#next()) !== undefined;) yield text;
    } finally {
      this.close();
    }
  }

  get completion() {
    if (this.#completion) return this.#completion;
    throw new Error('the stream has no completion: read all of its pieces first');
  }

  close() {
    const id = this.#id;
    this.#id = undefined;
    // INVARIANT: an id is used only in its reaction. In a later one it may be that of another stream.
    if (id !== undefined && !this.#scope.isOver) this.#scope.host.external.close(id);
  }

  /** The next text; nothing at the end. */
  #next() {
    const id = this.#id;
    if (id === undefined) return undefined;
    if (this.#scope.isOver) throw new Error('the stream ended with the reaction that started it');
    // An error ends the stream, as the last piece does.
    this.#id = undefined;
    const piece = this.#scope.host.external.nextPiece(id);
    if (piece.tag === 'done') {
      this.#completion = completionOf(piece.val);
      return undefined;
    }
    this.#id = id;
    return piece.val;
  }
}

/** @type {typeof import('../index.js').toolTurn} */
export function toolTurn(call, result) {
  return { role: 'tool', text: resultText(result), toolCallId: toText(call.id, 'the id of a tool call') };
}

/** @param {string | import('../index.js').ToolResult} result */
function resultText(result) {
  if (typeof result === 'string') return result;
  if (typeof result?.text !== 'string') {
    throw new TypeError(`result: expected a string or the result of \`callTool\`, not ${nameOf(result)}`);
  }
  const text = result.text || (JSON.stringify(result.structured) ?? '');
  // The contract's turn has no field for errors.
  return result.isError ? `error: ${text}` : text;
}

/** @type {typeof import('../index.js').runToolCall} */
export function runToolCall(call) {
  try {
    return toolTurn(call, callTool(call.name, call.arguments));
  } catch (error) {
    if (!(error instanceof Invalid || error instanceof NotFound || error instanceof Denied)) throw error;
    return toolTurn(call, `error: ${error.message}`);
  }
}

/** @param {RawCompletion} completion @returns {Completion} */
export function completionOf({ text, toolCalls, stopReason, inputTokens, outputTokens }) {
  return { text, toolCalls, stopReason, inputTokens, outputTokens, turn: { role: 'assistant', text, toolCalls } };
}

/**
 * @param {string} model
 * @param {string | readonly Turn[]} prompt
 * @param {import('../index.js').PromptOptions} [options]
 * @returns {RawPrompt}
 */
export function promptOf(model, prompt, options = {}) {
  const { system, tools = [], maxTokens, temperature, toolChoice, schema } = withOnly(OPTIONS, options);
  checkCount(maxTokens, 'maxTokens');
  if (temperature !== undefined && !Number.isFinite(temperature)) {
    throw new RangeError(`temperature: expected a finite number, not ${temperature}`);
  }
  /** @type {Turn[]} */
  const turns = typeof prompt === 'string' ? [{ role: 'user', text: prompt }] : listOf(prompt, 'prompt');
  if (system !== undefined) turns.unshift({ role: 'system', text: system });
  /** @type {RawPrompt} */
  const raw = {
    model: toText(model, 'model'),
    turns: turns.map(rawTurnOf),
    tools: listOf(tools, 'tools').map(rawToolOf),
    maxTokens,
    temperature,
  };
  /** @type {RawOptions['images']} */
  const images = [];
  for (const [index, turn] of turns.entries()) {
    for (const url of textsOf(turn.images ?? [], 'images')) images.push([index, url]);
  }
  if (images.length > 0 || toolChoice !== undefined || schema !== undefined) {
    raw.options = {
      images,
      toolChoice: toolChoice === undefined ? undefined : toText(toolChoice, 'toolChoice'),
      schema: schema === undefined ? undefined : objectText(schema, 'schema'),
    };
  }
  return raw;
}

/** @param {number | undefined} count @param {string} name */
function checkCount(count, name) {
  if (count === undefined || (Number.isInteger(count) && count >= 1 && count <= COUNT_MAX)) return;
  throw new RangeError(`${name}: expected a whole number from 1 to ${COUNT_MAX}, not ${count}`);
}

/** @param {readonly string[]} texts @param {string} name */
function textsOf(texts, name) {
  if (!Array.isArray(texts)) throw new TypeError(`${name}: expected an array, not ${nameOf(texts)}`);
  return Array.from(texts, (text) => toText(typeof text === 'string' ? wellFormed(text) : text, name));
}

/** @param {Turn} turn */
function rawTurnOf(turn) {
  const { role, text, toolCalls = [], toolCallId } = withOnly(TURN_FIELDS, turn, 'turn field');
  if (!ROLES.includes(role)) throw new TypeError(`unknown role \`${role}\`; expected one of ${ROLES.join(', ')}`);
  return {
    role,
    // A text that was cut to fit a model may end with half of a surrogate pair.
    text: toText(typeof text === 'string' ? wellFormed(text) : text, `the text of a \`${role}\` turn`),
    toolCalls: listOf(toolCalls, 'toolCalls').map((call) => ({
      id: toText(call.id, 'the id of a tool call'),
      name: toText(call.name, 'the name of a tool call'),
      arguments: toText(call.arguments, 'the arguments of a tool call'),
    })),
    toolCallId: toolCallId === undefined ? undefined : toText(toolCallId, 'toolCallId'),
  };
}

/** A copy of an array of objects. @template T @param {readonly T[]} values @param {string} name @returns {T[]} */
function listOf(values, name) {
  if (!Array.isArray(values)) throw new TypeError(`${name}: expected an array, not ${nameOf(values)}`);
  return Array.from(values, (value) => {
    if (typeof value === 'object' && value !== null) return value;
    throw new TypeError(`${name}: expected objects, not ${nameOf(value)}`);
  });
}

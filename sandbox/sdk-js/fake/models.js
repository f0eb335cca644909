// Scripted language models. A word counts as one token.

import { ModelError } from '../src/errors.js';
import { withOnly } from '../src/text.js';
import { objectText, toolOf } from '../src/tools.js';
import { script } from './script.js';

const FIELDS = ['text', 'pieces', 'toolCalls', 'stopReason', 'inputTokens', 'outputTokens'];

/**
 * @typedef {import('./index.js').Prompt} Prompt
 * @typedef {import('./index.js').ScriptedCompletion} ScriptedCompletion
 *
 * The pieces of a stream, and the completion that follows them unless one is an error.
 * @typedef {{ pieces: (string | Error)[], completion: import('../src/models.js').RawCompletion }} Answer
 */

export class Models {
  /** @type {Prompt[]} */
  prompts = [];
  /** @type {Map<string, (prompt: Prompt) => ScriptedCompletion>} */
  #models = new Map();
  #toolCalls = 0;
  /** @type {Map<string, (text: string) => number[]>} */
  embedders = new Map();

  /** @param {string} model @param {import('./index.js').PromptResponder[]} responders */
  add(model, responders) {
    this.#models.set(model, script(responders));
  }

  /** @param {string} model @param {string[]} texts @param {number | undefined} dimensions */
  embed(model, texts, dimensions) {
    if (texts.length < 1 || texts.length > 2048) throw new ModelError('invalid', 'embeddings need 1 to 2048 texts');
    const embed = this.embedders.get(model);
    if (!embed) throw new ModelError('denied', `model \`${model}\` has no embeddings; \`node.onEmbed\` adds them`);
    return texts.map((text) => Float32Array.from(embed(text)).slice(0, dimensions));
  }

  /** @param {import('../src/models.js').RawPrompt} raw @returns {Answer} */
  answer({ options, ...raw }) {
    /** @type {Prompt} */
    const prompt = { ...raw, tools: raw.tools.map(toolOf) };
    if (options?.toolChoice !== undefined) prompt.toolChoice = options.toolChoice;
    if (options?.schema !== undefined) prompt.schema = JSON.parse(options.schema);
    checkOptions(prompt);
    for (const [index, url] of options?.images ?? []) {
      const turn = prompt.turns[index];
      if (turn.role !== 'user' || !/^data:image\/.*?;base64,[A-Za-z0-9+/=]*$/.test(url)) {
        throw new ModelError('invalid', 'an image must be in a turn of the user, as a `data:` URL in base 64');
      }
      turn.images = [...(turn.images ?? []), url];
    }
    this.prompts.push(prompt);
    const respond = this.#models.get(prompt.model);
    if (!respond) throw new ModelError('denied', `model \`${raw.model}\` is not scripted; \`node.onPrompt\` adds it`);
    checkTurns(prompt.turns);
    const scripted = respond(prompt);
    const fields = withOnly(FIELDS, typeof scripted === 'string' ? { text: scripted } : scripted, 'completion field');
    const pieces = [...(fields.pieces ?? wordsOf(fields.text ?? ''))];
    const text = pieces.filter((piece) => typeof piece === 'string').join('');
    const toolCalls = (fields.toolCalls ?? []).map((call) => ({
      id: call.id ?? `call_${++this.#toolCalls}`,
      name: call.name,
      arguments: objectText(call.arguments ?? {}, 'arguments'),
    }));
    const completion = {
      text,
      toolCalls,
      stopReason: fields.stopReason ?? (toolCalls.length > 0 ? 'tool-calls' : 'end'),
      inputTokens: fields.inputTokens ?? prompt.turns.flatMap((turn) => wordsOf(turn.text)).length,
      outputTokens: fields.outputTokens ?? wordsOf(text).length,
    };
    return { pieces, completion };
  }
}

/** The words of a text, each with the white space after it. @param {string} text */
const wordsOf = (text) => text.match(/\s*\S+\s*|\s+/g) ?? [];

/** @param {Prompt} prompt */
function checkOptions({ tools, toolChoice = 'auto', schema = {} }) {
  const choices = ['auto', 'none', ...tools.flatMap(({ name }) => [name, 'required'])];
  if (!choices.includes(toolChoice)) throw new ModelError('invalid', 'the choice of a tool needs that tool in the prompt');
  if (typeof schema !== 'object' || schema === null || Array.isArray(schema)) {
    throw new ModelError('invalid', 'the schema of the completion is not a JSON object');
  }
}

/** Providers refuse a prompt unless the results of tool calls directly follow them. @param {Prompt['turns']} turns */
function checkTurns(turns) {
  if (turns.length === 0) throw new ModelError('invalid', 'a prompt needs at least one turn');
  /** @type {(string | undefined)[]} */
  let open = [];
  for (const { role, toolCalls, toolCallId } of turns) {
    if (role !== 'tool' && open.length > 0) break;
    if (role === 'tool' && !open.includes(toolCallId)) {
      throw new ModelError('invalid', `the result of tool call \`${toolCallId}\` follows no turn that requests it`);
    }
    open = role === 'tool' ? open.filter((id) => id !== toolCallId) : toolCalls.map(({ id }) => id);
  }
  if (open.length > 0) throw new ModelError('invalid', `tool call \`${open[0]}\` has no result`);
}

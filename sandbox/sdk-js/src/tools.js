// The tools of the tenant's Model Context Protocol servers. The contract passes JSON as text; here it is parsed.

import { current } from './host.js';
import { toJson, toText } from './text.js';

/**
 * The contract's form of a tool.
 * @typedef {{ name: string, description: string, inputSchema: string }} RawTool
 */

/** @param {RawTool} tool @returns {import('../index.js').Tool} */
export const toolOf = ({ name, description, inputSchema }) => ({
  name,
  description,
  inputSchema: JSON.parse(inputSchema),
});

/** @param {import('../index.js').OfferedTool} tool @returns {RawTool} */
export const rawToolOf = ({ name, description = '', inputSchema = { type: 'object' } }) => ({
  name: toText(name, 'the name of a tool'),
  description: toText(description, 'description'),
  inputSchema: objectText(inputSchema, 'inputSchema'),
});

/** A JSON object as text. A string is that text already. @param {unknown} value @param {string} name */
export const objectText = (value, name) => (typeof value === 'string' ? toText(value, name) : toJson(value, name));

export const tools = () => current().external.listTools().map(toolOf);

/** @type {typeof import('../index.js').callTool} */
export function callTool(name, values = {}) {
  return resultOf(current().external.callTool(toText(name, 'name'), objectText(values, 'arguments')));
}

/** A string or a number of JSON. */
const TOKEN = /"[^"\\]*(?:\\.[^"\\]*)*"|-?\d[\d.eE+-]*/g;

/** @param {string} number */
const digitsOf = (number) => number.replace(/e.*|\D/gi, '').replace(/^0+|0+$/g, '');

/** Whether a number of JavaScript has all digits of this one. @param {string} token */
function isExact(token) {
  const number = Number(token);
  if (/^-?\d+$/.test(token)) return Number.isSafeInteger(number);
  const digits = digitsOf(token);
  // PostgreSQL prints some large floats with one digit more than JavaScript does.
  const isFloat = /e/i.test(token) && digits.length > 0 && digits.length <= 17;
  return digits === digitsOf(String(number)) || (isFloat && digits === digitsOf(number.toPrecision(digits.length)));
}

/** As `JSON.parse`, but a number that would be rounded becomes its text. @param {string} json */
function parseExactly(json) {
  if (!/\d[\d.]{15}/.test(json)) return JSON.parse(json);
  return JSON.parse(json.replace(TOKEN, (token) => (token[0] === '"' || isExact(token) ? token : `"${token}"`)));
}

/** @param {string} json @returns {import('../index.js').ToolResult} */
export function resultOf(json) {
  const result = parseExactly(json);
  /** @type {import('../index.js').ContentBlock[]} */
  const content = result.content ?? [];
  return {
    text: content.flatMap((block) => (block.type === 'text' ? [block.text] : [])).join('\n'),
    content,
    structured: result.structuredContent ?? undefined,
    isError: result.isError === true,
  };
}

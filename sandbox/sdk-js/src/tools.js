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

/** @param {string} json @returns {import('../index.js').ToolResult} */
export function resultOf(json) {
  const result = JSON.parse(json);
  /** @type {import('../index.js').ContentBlock[]} */
  const content = result.content ?? [];
  return {
    text: content.flatMap((block) => (block.type === 'text' ? [block.text] : [])).join('\n'),
    content,
    structured: result.structuredContent ?? undefined,
    isError: result.isError === true,
  };
}

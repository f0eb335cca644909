// Scripted tools. Of a schema, only `required` is enforced.

import { Denied, Invalid } from '../src/errors.js';
import { withOnly } from '../src/text.js';
import { rawToolOf } from '../src/tools.js';
import { compare } from './limits.js';
import { script } from './script.js';

/** @typedef {import('./index.js').ScriptedResult} ScriptedResult */

export class Tools {
  /** @type {{ name: string, arguments: any }[]} */
  calls = [];
  /** @type {Map<string, { tool: import('../src/tools.js').RawTool, respond: (values: any) => ScriptedResult }>} */
  #tools = new Map();
  /** @type {Set<string>} */
  #unlisted = new Set();

  /** @type {import('./index.js').Node['onTool']} */
  add(name, responder, options = {}) {
    if (!/^[^/]+\/./.test(name)) throw new TypeError(`tool \`${name}\`: expected \`SERVER/TOOL\``);
    const tool = rawToolOf({ name, ...withOnly(['description', 'inputSchema'], options) });
    this.#tools.set(name, { tool, respond: script([responder]) });
  }

  /** @param {string} name @param {import('./index.js').ToolResponder} responder */
  addUnlisted(name, responder) {
    this.add(name, responder);
    this.#unlisted.add(name);
  }

  list() {
    const listed = [...this.#tools.values()].filter(({ tool }) => !this.#unlisted.has(tool.name));
    return listed.map(({ tool }) => tool).sort((left, right) => compare(left.name, right.name));
  }

  /** @param {string} name @param {string} json */
  call(name, json) {
    this.calls.push({ name, arguments: objectIn(json) ?? json });
    const found = this.#tools.get(name);
    const adder = name.endsWith('/sql') ? 'onSql' : name.endsWith('/redis') ? 'onRedis' : 'onTool';
    if (!found) throw new Denied(`tool \`${name}\` is not scripted; \`node.${adder}\` adds it`);
    const values = objectIn(json);
    if (!values) throw new Invalid('arguments: expected a JSON object');
    /** @type {{ required?: string[] }} */
    const { required = [] } = JSON.parse(found.tool.inputSchema);
    const missing = required.find((field) => !Object.hasOwn(values, field));
    if (missing !== undefined) throw new Invalid(`arguments: \`${missing}\` is required`);
    return JSON.stringify(resultOf(found.respond(values)));
  }
}

/** The object of a JSON text, or nothing. @param {string} json @returns {object | undefined} */
function objectIn(json) {
  try {
    return json.trimStart().startsWith('{') ? JSON.parse(json) : undefined;
  } catch {
    return undefined;
  }
}

/** @param {ScriptedResult} scripted */
function resultOf(scripted) {
  const fields = typeof scripted === 'string' ? { text: scripted } : scripted;
  const names = ['text', 'content', 'structured', 'isError'];
  const { text, content, structured, isError = false } = withOnly(names, fields, 'result field');
  const blocks = content ?? (text === undefined ? [] : [{ type: 'text', text }]);
  return { content: blocks, isError, structuredContent: structured };
}

// Scripted databases, as the tools that a node makes of them. No statement is parsed, and nothing is rolled back.

import { DatabaseError, decoded, encoded } from '../src/databases.js';

/** @typedef {import('./index.js').ScriptedRows} ScriptedRows */

/** @param {ScriptedRows} rows */
function resultOf(rows) {
  if (typeof rows === 'number') return { rows: [], count: rows };
  return Array.isArray(rows) ? { rows, count: rows.length } : rows;
}

/** @param {(values: any) => object} run @returns {import('./index.js').ToolResponder} */
const tool = (run) => (values) => {
  try {
    const structured = run(values);
    return { text: JSON.stringify(structured), structured };
  } catch (error) {
    if (!(error instanceof DatabaseError)) throw error;
    return { text: error.reason, structured: { code: error.code }, isError: true };
  }
};

/** @param {(sql: string, parameters: any[]) => ScriptedRows} responder */
export function sqlTool(responder) {
  /** @param {{ sql: string, parameters: any[], expect_rows?: number }} statement */
  const run = ({ sql, parameters, expect_rows: expected }) => {
    const result = resultOf(responder(sql, parameters));
    if (result.count === (expected ?? result.count)) return result;
    throw new DatabaseError('unexpected-rows', `the number of rows is ${result.count}, not ${expected}`);
  };
  return tool(({ statements }) => ({ results: statements.map(run) }));
}

/** @param {(values: any) => ScriptedRows} responder */
export const statementTool = (responder) => tool((values) => resultOf(responder(values)));

/** @param {(words: any[]) => unknown} responder */
export const redisTool = (responder) =>
  tool(({ commands }) => ({ results: encoded(decoded(commands).map((/** @type {any[]} */ one) => responder(one))) }));

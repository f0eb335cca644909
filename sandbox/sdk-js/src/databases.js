// The tenant's databases, which the node serves as tools. databases.d.ts describes them.

import { Failed } from './errors.js';
import { withOnly } from './text.js';
import { callTool } from './tools.js';

/** @typedef {import('../databases.js').Word} Word */

const DIGITS = 'ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/';

export class DatabaseError extends Failed {
  /** @param {string} code @param {string} [reason] */
  constructor(code, reason = '') {
    super(`${reason} (${code})`);
    this.code = code;
    this.reason = reason;
  }
}

/** Whether JSON would turn it into `null` or `{}`. @param {unknown} value @param {boolean} isInList */
function isLost(value, isInList) {
  if (value === undefined) return isInList;
  if (typeof value === 'number') return !Number.isFinite(value);
  if (value instanceof Date) return Number.isNaN(value.getTime());
  if (ArrayBuffer.isView(value)) return !(value instanceof Uint8Array);
  if (typeof value === 'function' || typeof value === 'symbol') return true;
  return [Map, Set, ArrayBuffer, RegExp, Promise, Error].some((kind) => value instanceof kind);
}

/**
 * All digits of an integer beyond 2⁵³, which JSON would print with zeros at its end. From 10²¹ on it prints an exponent, as for a float.
 * @param {unknown} value
 */
function digitsOf(value) {
  const isLarge = typeof value === 'number' && Math.abs(value) >= 2 ** 53 && Math.abs(value) < 1e21;
  return isLarge || typeof value === 'bigint' ? String(BigInt(value)) : undefined;
}

/** A whole parameter or word, of which the server reads the text. In a list or an object a text would not be a number. @param {unknown} value */
const whole = (value) => digitsOf(value) ?? (typeof value === 'number' && !Number.isFinite(value) ? String(value) : value);

/** @param {unknown} value */
function word(value) {
  if (typeof value === 'object' && !(value instanceof Uint8Array || value instanceof Date)) {
    throw new TypeError('a word of Redis is a text, a number or bytes: pass other values as JSON.stringify(value)');
  }
  return encoded(whole(value));
}

/** Refuses what JSON would lose, and writes what it has no form for. @this {any} @param {string} name @param {unknown} value */
function asParameter(name, value) {
  // `value` is what `toJSON` has made of it.
  const given = this[name];
  if (isLost(given instanceof Date ? given : value, Array.isArray(this))) {
    const kind = typeof given === 'number' ? `${given} inside a list or object` : Object.prototype.toString.call(given);
    throw new TypeError(`a parameter cannot be ${kind}: pass a plain value or a text`);
  }
  const digits = digitsOf(value);
  if (digits) return /** @type {any} */ (JSON).rawJSON(digits);
  if (!(value instanceof Uint8Array)) return value;
  return `\\x${Array.from(value, (byte) => byte.toString(16).padStart(2, '0')).join('')}`;
}

/** A word or a reply of Redis as JSON. The engine has `btoa` only with the web's globals. @param {unknown} value @returns {unknown} */
export function encoded(value) {
  if (Array.isArray(value)) return value.map(encoded);
  if (!(value instanceof Uint8Array)) return value;
  let base64 = '';
  for (let at = 0; at < value.length; at += 3) {
    const bits = (value[at] << 16) | ((value[at + 1] ?? 0) << 8) | (value[at + 2] ?? 0);
    for (let digit = 0; digit < 4; digit++) {
      base64 += at + digit > value.length ? '=' : DIGITS[(bits >> (18 - 6 * digit)) & 63];
    }
  }
  return { base64 };
}

/** The reverse of `encoded`. @param {any} value @returns {any} */
export function decoded(value) {
  if (Array.isArray(value)) return value.map(decoded);
  if (typeof value?.base64 !== 'string') return value;
  const text = value.base64.replace(/=+$/, '');
  return Uint8Array.from({ length: (text.length * 3) >> 2 }, (_, at) => {
    const digit = at + Math.floor(at / 3);
    return ((DIGITS.indexOf(text[digit]) << 6) | DIGITS.indexOf(text[digit + 1])) >> (4 - 2 * (at % 3));
  });
}

/** @param {import('../databases.js').Statement} statement */
function sent(statement) {
  const { sql, parameters = [], expectRows } = withOnly(['sql', 'parameters', 'expectRows'], statement, 'field');
  if (parameters.includes(/** @type {any} */ (undefined))) throw new TypeError('a parameter is undefined: pass null');
  return { sql, parameters: parameters.map(whole), expect_rows: expectRows };
}

export class Database {
  /** @param {string} name */
  constructor(name) {
    this.name = name;
  }

  /** @param {string} sql @param {import('../databases.js').Parameter[]} parameters */
  query(sql, ...parameters) {
    return this.transaction({ sql, parameters })[0];
  }

  /** @param {import('../databases.js').Statement[]} statements */
  transaction(...statements) {
    return this.call('sql', { statements: statements.map(sent) }).results;
  }

  /** @param {string} statement @param {object} [values] @returns {any} */
  call(statement, values = {}) {
    const named = Object.fromEntries(Object.entries(values).map(([name, value]) => [name, whole(value)]));
    const { isError, structured, text } = callTool(`${this.name}/${statement}`, JSON.stringify(named, asParameter));
    if (isError) throw new DatabaseError(/** @type {any} */ (structured).code, text);
    return structured;
  }

  /** @param {Word[]} words */
  command(...words) {
    return this.commands(words)[0];
  }

  /** @param {Word[][]} commands */
  commands(...commands) {
    return decoded(this.call('redis', { commands: commands.map((words) => words.map(word)) }).results);
  }
}

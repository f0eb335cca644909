// The agent's log, and the text of values and exceptions in it.

import { current, isReacting } from './host.js';
import { wellFormed } from './text.js';

/** The frames of an exception that are logged: the place and its callers. */
const FRAMES_MAX = 4;

/** A node cuts a line at 1 KiB by default, and the place must fit in behind the message. */
const MESSAGE_CHARS_MAX = 500;

/** The causes of an exception that are logged, each with one frame and a shorter message. Causes can form a cycle. */
const CAUSES_MAX = 3;
const CAUSE_CHARS_MAX = 200;

/** @type {(level: import('./host.js').Level) => (value: unknown) => void} */
const at = (level) => (value) => current().writeLog(level, wellFormed(textOf(value)));

export const log = { debug: at('debug'), info: at('info'), warn: at('warn'), error: at('error') };

/** @type {(write: (text: string) => void) => (...values: unknown[]) => void} */
const printing =
  (write) =>
  (...values) => {
    // Packages print while they are imported, during the build.
    if (isReacting()) write(format(values));
  };

/** The numbers of `console.count` and the start times of `console.time`, by label. @type {Map<unknown, number>[]} */
const [counts, timers] = [new Map(), new Map()];

/** @type {(...values: unknown[]) => void} */
const ignore = () => {};

/** @type {(...values: unknown[]) => void} */
const heading = (...values) => void (values.length > 0 && console.info(...values));

/** The global `console` of a compiled program (WHATWG Console Standard). Groups do not indent. */
export const console = {
  debug: printing(log.debug),
  trace: printing(log.debug),
  log: printing(log.info),
  info: printing(log.info),
  dir: printing(log.info),
  table: printing(log.info),
  warn: printing(log.warn),
  error: printing(log.error),
  dirxml: printing(log.info),
  group: heading,
  groupCollapsed: heading,
  groupEnd: ignore,
  clear: ignore,
  profile: ignore,
  profileEnd: ignore,
  timeStamp: ignore,
  /** @param {unknown} [condition] @param {unknown[]} values */
  assert(condition, ...values) {
    if (!condition) console.error(values.length > 0 ? `Assertion failed: ${format(values)}` : 'Assertion failed');
  },
  count(label = 'default') {
    counts.set(label, (counts.get(label) ?? 0) + 1);
    console.info('%s: %d', label, counts.get(label));
  },
  countReset: (label = 'default') => void counts.delete(label),
  time: (label = 'default') => void timers.set(label, timers.get(label) ?? Date.now()),
  /** @param {unknown[]} values */
  timeLog(label = 'default', ...values) {
    const start = timers.get(label);
    if (start === undefined) console.warn('unknown timer `%s`', label);
    else console.info('%s: %d ms', label, Date.now() - start, ...values);
  },
  timeEnd(label = 'default') {
    console.timeLog(label);
    timers.delete(label);
  },
};

/** The text of a value, by the letter of its format specifier. @type {Record<string, (value: any) => string>} */
const SPECIFIERS = {
  s: textOf,
  d: (value) => (typeof value === 'bigint' ? `${value}n` : String(Number(value))),
  i: (value) => (typeof value === 'bigint' ? `${value}n` : String(parseInt(value))),
  f: (value) => String(parseFloat(value)),
  j: (value) => (typeof value === 'string' ? JSON.stringify(value) : inspect(value)),
  o: inspect,
  O: inspect,
  // A style for the console of a browser.
  c: () => '',
};

/**
 * The arguments of `console.log` as one line. As in Node.js, a single argument is no format. Never throws.
 * @param {unknown[]} values
 */
function format(values) {
  const [first, ...rest] = values;
  if (typeof first !== 'string' || rest.length === 0) return values.map(inspect).join(' ');
  const text = first.replace(/%([sdifjoOc%])/g, (specifier, letter) => {
    if (letter === '%') return '%';
    if (rest.length === 0) return specifier;
    try {
      return SPECIFIERS[letter](rest.shift());
    } catch {
      // A symbol, or an object without a primitive value.
      return 'NaN';
    }
  });
  return [text, ...rest.map(inspect)].join(' ');
}

/** A value as its own text, or else as `inspect` shows it. Never throws. @param {unknown} value */
function textOf(value) {
  try {
    const text = String(value);
    return text === '[object Object]' ? inspect(value) : text;
  } catch {
    return inspect(value);
  }
}

/**
 * A value as `console` shows it: an object as JSON, an error with its place. Never throws.
 * @param {unknown} value
 * @returns {string}
 */
function inspect(value) {
  try {
    if (value instanceof Error) return describe(value);
    return typeof value === 'object' ? String(JSON.stringify(value, replacer())) : String(value);
  } catch {
    // A getter, `toJSON` or a proxy has thrown.
    return '[unprintable]';
  }
}

/** A replacer for one call of `JSON.stringify`, for the values that it refuses or shows as `{}`. */
function replacer() {
  /** The objects around the current value, and their replacements. @type {{ value: object, shown: object }[]} */
  const parents = [];
  /** @this {object} @param {string} _key @param {unknown} value */
  return function (_key, value) {
    if (typeof value === 'bigint') return `${value}n`;
    if (value instanceof Error) return describe(value);
    if (typeof value !== 'object' || value === null) return value;
    while (parents.length > 0 && parents.at(-1)?.shown !== this) parents.pop();
    if (parents.some((parent) => parent.value === value)) return '[circular]';
    const shown = value instanceof Map || value instanceof Set ? [...value] : value;
    parents.push({ value, shown });
    return shown;
  };
}

/**
 * An exception in one line: `TypeError: text at agent.js:12 in price, called from agent.js:30 in order; caused by …`.
 * @param {unknown} exception
 */
export function describe(exception) {
  if (!(exception instanceof Error)) return `thrown: ${textOf(exception).slice(0, MESSAGE_CHARS_MAX)}`;
  const parts = [summaryOf(exception, MESSAGE_CHARS_MAX, FRAMES_MAX)];
  const causeOf = (/** @type {Error} */ error) =>
    error.cause ?? (error instanceof AggregateError ? error.errors[0] : undefined);
  let cause = causeOf(exception);
  while (cause instanceof Error && parts.length <= CAUSES_MAX) {
    parts.push(summaryOf(cause, CAUSE_CHARS_MAX, 1));
    cause = causeOf(cause);
  }
  if (cause !== undefined && !(cause instanceof Error)) parts.push(textOf(cause).slice(0, CAUSE_CHARS_MAX));
  return parts.join('; caused by ');
}

/** An error without its cause. @param {Error} error @param {number} charsMax @param {number} framesMax */
function summaryOf(error, charsMax, framesMax) {
  const classes = classesOf(error);
  const frames = String(error.stack).split('\n').flatMap(frameOf);
  // QuickJS begins a stack with the constructors of the error's classes, the base class first.
  for (const name of [...classes].reverse()) if (frames[0]?.endsWith(` in ${name}`)) frames.shift();
  const place = frames.slice(0, framesMax).join(', called from ');
  const text = String(error.message).slice(0, charsMax);
  // A class that sets no `name` inherits that of its base class.
  const name = (classes.includes(error.name) && classes[0]) || error.name;
  return name + (text && `: ${text}${hintFor(text)}`) + (place && ` at ${place}`);
}

const SUBTLE = /^cannot read property '(digest|sign|verify|(en|de)crypt|(import|generate|derive)Key|deriveBits)' of undefined$/;
const ABSENT = /^(Buffer|Intl|WebSocket|CompressionStream|setImmediate|require) is not defined$/;

/**
 * Explains the use of something that programs lack. It cannot throw by itself, because packages test for it.
 * @param {string} text
 */
function hintFor(text) {
  const absent = SUBTLE.test(text) ? 'crypto.subtle' : ABSENT.exec(text)?.[1];
  return absent ? ` (the sandbox has no \`${absent}\`: use a package without it, or a remote agent)` : '';
}

/** The names of an error's class and of its base classes. @param {Error} error */
function classesOf(error) {
  const names = [];
  for (let kind = error.constructor; kind?.prototype; kind = Object.getPrototypeOf(kind)) {
    names.push(kind.name);
  }
  return names;
}

/**
 * A line of a stack as `file:line in function`. Nothing for lines of the SDK and of the engine.
 * @param {string} text
 */
function frameOf(text) {
  const [, name, file, line, column] = /^\s*at (?:(.*?) \()?(.*?):(\d+):(\d+)\)?$/.exec(text) ?? [];
  if (!file) return [];
  const { caxtonSources, caxtonEvaluated } = /** @type {any} */ (globalThis);
  /** The second are those of development.js. @type {Sources | undefined} */
  const sources = file.startsWith('<') ? caxtonEvaluated : caxtonSources;
  if (caxtonSources && !sources) return [];
  const place = sources ? placeIn(sources, Number(line), Number(column)) : placeInNode(file, line);
  return place ? [place + (name && !name.startsWith('<') ? ` in ${name}` : '')] : [];
}

/**
 * What bundle.js appends to a bundle as the global `caxtonSources`: the names of the author's files, and for each line of the
 * bundle triples of a column, the number of a file and its line, in base 36 between commas. The SDK's own files have no name.
 * @typedef {{ names: string[], lines: string[] }} Sources
 */

/**
 * The author's place for a place in a bundle, both counted from 1.
 * @param {Sources} sources
 * @param {number} line
 * @param {number} column
 */
export function placeIn({ names, lines }, line, column) {
  const found = (lines[line - 1] ?? '').split(',').map((digits) => parseInt(digits, 36));
  // The helpers of esbuild precede all places.
  if (found[0] >= column) return undefined;
  let at = 0;
  while (found[at + 3] < column) at += 3;
  const name = names[found[at + 1]];
  return name ? `${name}:${found[at + 2]}` : undefined;
}

const SDK = import.meta.url?.replace(/src\/logs\.js$/, '');

/** A place in a test, which runs the sources themselves. @param {string} file @param {string} line */
function placeInNode(file, line) {
  if (/^(node:|native)/.test(file) || (SDK && file.startsWith(SDK) && !file.includes('/test/'))) return undefined;
  return `${file.replace(`file://${globalThis.process?.cwd?.()}/`, '')}:${line}`;
}

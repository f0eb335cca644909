// Joins an agent, the SDK and the imported packages into one module for QuickJS, or says why a package cannot run there.
//
// esbuild also removes types, and lower.js turns `async` functions into generators. A table of lines goes into the
// module, so that exceptions name the author's lines.

import { existsSync, readFileSync, realpathSync } from 'node:fs';
import { createRequire, isBuiltin } from 'node:module';
import { dirname, join, relative, resolve } from 'node:path';
import { fileURLToPath } from 'node:url';

import { lower } from './lower.js';

export const SDK = dirname(realpathSync(fileURLToPath(import.meta.url)));

/**
 * The interfaces that a program imports only with the option of their name, because a new import needs the deployer's
 * consent. Each has a module that replaces it otherwise.
 */
export const OPTIONAL = {
  authority: 'src/no-authority.js',
  http: 'src/no-external.js',
  models: 'src/no-external.js',
  parts: 'src/no-external.js',
  tasks: 'src/no-external.js',
};

/** Sources that are not the author's, besides the SDK. */
const ADDED = /node_modules[\\/](core-js|web-streams-polyfill)[\\/]|import:(caxton|wasi):|<stdin>/;

/** The globals of src/engine/web.js. A match in a text or a property costs only the size of the polyfills. */
const WEB_GLOBAL = new RegExp(
  '\\b(fetch|Request|Response|Headers|Blob|File|FormData|URL(SearchParams)?|Abort(Controller|Signal)|(Custom)?Event(Target)?|' +
    '(Readable|Writable|Transform|TextDecoder|TextEncoder)Stream|\\w+QueuingStrategy|DOMException|structuredClone|atob|btoa)\\b',
);

/** A use of src/engine/process.js. */
const PROCESS_GLOBAL = /\bprocess\??\.env\b/;

/** The module that src/ai-sdk.js changes, and the line that does it. `require` works in both kinds of modules. */
const AI_SDK_OPENAI = /node_modules[\\/]@ai-sdk[\\/]openai[\\/]dist[\\/]index\.m?js$/;
const AI_SDK_CHANGE = `\n;require(${JSON.stringify(join(SDK, 'src/ai-sdk.js'))}).sendWholeHistories(createOpenAI);\n`;

const WAY_OUT = 'Use a package that runs in browsers, or run this code as a remote agent.';

/**
 * What esbuild passes to a plugin for an import, and reports as an error.
 * @typedef {{ path: string, importer: string, kind: string }} Import
 * @typedef {{ text: string, location: { file: string, line: number } | null }} Failure
 */

/** The folder of a tool or polyfill, searched from a folder upwards. @param {string} folder @param {string} name @returns {string} */
export function installed(folder, name) {
  const found = join(folder, 'node_modules', name);
  if (existsSync(found)) return realpathSync(found);
  if (dirname(folder) !== folder) return installed(dirname(folder), name);
  const { dependencies } = JSON.parse(readFileSync(join(SDK, 'package.json'), 'utf8'));
  const all = Object.entries(dependencies).map(([name, version]) => `${name}@${version}`);
  throw new Error(`${name} is missing; run: npm install --save-dev ${all.join(' ')}`);
}

/**
 * The agent and all that it imports as one module.
 * @param {string} agent
 * @param {string[]} imports The optional interfaces that it imports.
 * @param {string} [project] For development.js: the folder of the code that the program loads later.
 */
export async function bundle(agent, imports, project) {
  const root = project ?? realpathSync(dirname(agent));
  const external = (/** @type {string} */ path) => (path === 'caxton' ? { path, external: true } : undefined);
  const alone = project ? undefined : await build(root, agent, external);
  /** @type {(use: RegExp, file: string) => string} */
  const ifUsed = (use, file) => join(SDK, !alone || use.test(alone.code) ? file : 'src/no-external.js');
  /** @type {Record<string, string>} */
  const own = {
    caxton: join(SDK, 'index.js'),
    'caxton-program': realpathSync(agent),
    'caxton-web': ifUsed(WEB_GLOBAL, 'src/engine/web.js'),
    'caxton-process': ifUsed(PROCESS_GLOBAL, 'src/engine/process.js'),
    'caxton-development': join(SDK, project ? 'src/development/load.js' : 'src/no-external.js'),
  };
  for (const [name, absent] of Object.entries(OPTIONAL)) own[`caxton-${name}`] = join(SDK, absent);
  const joined = await build(root, join(SDK, 'src/component.js'), (path) => {
    const imported = imports.find((name) => path === `caxton-${name}`);
    if (imported) return { path: `caxton:agent/${imported}@0.1.0`, namespace: 'import' };
    return Object.hasOwn(own, path) ? { path: own[path] } : undefined;
  });
  const { code, map } = await lower(esbuildOf(root), joined.code);
  const sources = sourcesOf(JSON.parse(map), root);
  // An import takes effect first, wherever it stands. At the end it moves no line or column.
  const imported = joined.imports
    .map((name, at) => `import * as caxtonImport${at} from ${JSON.stringify(name)};`)
    .join('');
  const footer = `await globalThis.caxtonLoading;\nexport const handler = globalThis.caxtonHandler;\n`;
  const whole = `${code}\n${imported}\nglobalThis.caxtonSources = ${JSON.stringify(sources)};\n${footer}`;
  return { code: whole, sources, files: joined.files };
}

/** @param {string} root */
export const esbuildOf = (root) => createRequire(import.meta.url)(installed(root, 'esbuild'));

/**
 * Code without `import` and `export`, with its source map. It reads each of the node's `imports` from `caxtonImportN`.
 * @param {string} root
 * @param {string} entry
 * @param {(path: string) => object | undefined} redirect
 * @param {{ plugins?: object[], supported?: object }} [more] Options of esbuild.
 * @returns {Promise<{ code: string, imports: string[], files: string[] }>}
 */
export async function build(root, entry, redirect, more) {
  /** @type {string[]} */
  const imports = [];
  /** @param {Record<'onResolve' | 'onLoad', (filter: object, answer: (found: Import) => unknown) => void>} plugin */
  function setup(plugin) {
    plugin.onResolve({ filter: /^(caxton|wasi):/ }, ({ path }) => ({ path, namespace: 'import' }));
    plugin.onResolve({ filter: /^caxton(-\w+)?$/ }, ({ path }) => redirect(path));
    // A package may try to load a module of Node.js, and do without it. The import then fails when it runs.
    plugin.onResolve({ filter: /^[\w:/]+$/ }, ({ path, importer, kind }) => {
      return kind === 'dynamic-import' && isBuiltin(path) && packageOf(importer) ? { path, external: true } : undefined;
    });
    plugin.onLoad({ filter: /./, namespace: 'import' }, ({ path }) => ({
      contents: `module.exports = caxtonImport${imports.push(path) - 1};`,
    }));
    plugin.onLoad({ filter: AI_SDK_OPENAI }, ({ path }) => ({ contents: readFileSync(path, 'utf8') + AI_SDK_CHANGE }));
  }
  try {
    const { outputFiles, metafile } = await esbuildOf(root).build({
      entryPoints: [entry],
      absWorkingDir: root,
      outfile: 'bundle.js',
      write: false,
      bundle: true,
      format: 'esm',
      platform: 'browser',
      conditions: ['worker', 'module'],
      nodePaths: [dirname(installed(root, 'core-js')), dirname(installed(root, 'web-streams-polyfill'))],
      supported: more?.supported ?? { 'dynamic-import': false },
      define: { 'process.env.NODE_ENV': '"production"' },
      keepNames: true,
      sourcemap: 'inline',
      sourcesContent: false,
      logLevel: 'silent',
      metafile: true,
      plugins: [...(more?.plugins ?? []), { name: 'caxton', setup }],
    });
    const files = Object.keys(metafile.inputs).map((file) => resolve(root, file));
    return { code: outputFiles[0].text, imports, files };
  } catch (/** @type {any} */ error) {
    if (!error.errors) throw error;
    throw new Error([...new Set(error.errors.map(explain))].slice(0, 10).join('\n'));
  }
}

/** @param {string} file */
const packageOf = (file) => /.*node_modules[\\/]((?:@[^\\/]+[\\/])?[^\\/]+)/.exec(file)?.[1];

/** The cause of an error of the bundler, with the way out. @param {Failure} failure */
function explain({ text, location }) {
  const place = location ? `${location.file}:${location.line}` : 'the agent';
  const name = packageOf(place);
  const who = name ? `the package \`${name}\`` : place;
  const missing = /^Could not resolve "(.*)"$/.exec(text)?.[1];
  if (missing && isBuiltin(missing))
    return `${who} needs \`${missing}\`, and a program has no modules of Node.js. ${WAY_OUT}`;
  if (text.includes('".node" files')) return `${who} has native code, which cannot run in the sandbox. ${WAY_OUT}`;
  if (missing && !missing.startsWith('.'))
    return `${who} imports \`${missing}\`, which is missing: install it with npm`;
  if (/src\/(component|development\/entry)\.js/.test(place) && text.endsWith('for import "default"')) {
    return 'the agent has no default export: write `export default function handle(message) { … }`';
  }
  return `${place}: ${text}`;
}

/**
 * The author's places for the places in a bundle, see src/logs.js.
 * @param {{ mappings: string, sources: string[] }} map
 * @param {string} root
 * @returns {import('./src/logs.js').Sources}
 */
export function sourcesOf(map, root) {
  const files = map.sources.map((source) => resolve(root, source));
  const own = files.map((file) => relative(SDK, file).startsWith('..') && !ADDED.test(file));
  let [source, line] = [0, 0];
  const lines = map.mappings.split(';').map((segments) => {
    let column = 0;
    /** @type {number[]} */
    const places = [];
    for (const segment of segments.split(',')) {
      const [columns = 0, sources, lines = 0] = numbersOf(segment);
      column += columns;
      if (sources === undefined) continue;
      source += sources;
      line += lines;
      const isNew = places.at(-2) !== source || (own[source] && places.at(-1) !== line + 1);
      if (isNew) places.push(column, source, line + 1);
    }
    return places.map((number) => number.toString(36)).join();
  });
  return { names: files.map((file, at) => (own[at] ? relative(root, file) : '')), lines };
}

/** The numbers of a segment of a source map (ECMA-426): base 64, 5 bits a digit, the sign in the lowest bit. @param {string} segment */
function numbersOf(segment) {
  const digits = 'ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/';
  /** @type {number[]} */
  const numbers = [];
  let [value, shift] = [0, 0];
  for (const char of segment) {
    const digit = digits.indexOf(char);
    value |= (digit & 31) << shift;
    shift += 5;
    if (digit & 32) continue;
    numbers.push(value & 1 ? -(value >>> 1) : value >>> 1);
    [value, shift] = [0, 0];
  }
  return numbers;
}

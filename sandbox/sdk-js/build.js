#!/usr/bin/env node
// Compiles an agent: caxton-build agent.js -o agent.wasm [--authority] [--http] [--models] [--parts] [--tasks]
//
// jco takes one module, so Rolldown, which comes with jco, bundles the agent with the SDK and the imported packages. Both
// are searched from the agent's folder. A table of lines goes into the bundle, so that exceptions name the author's lines.

import { spawnSync } from 'node:child_process';
import {
  copyFileSync,
  existsSync,
  mkdirSync,
  mkdtempSync,
  readFileSync,
  realpathSync,
  rmSync,
  writeFileSync,
} from 'node:fs';
import { tmpdir } from 'node:os';
import { dirname, join, relative, resolve } from 'node:path';
import { fileURLToPath, pathToFileURL } from 'node:url';
import { parseArgs } from 'node:util';

import { placeIn } from './src/logs.js';
import { NO_JOBS } from './src/program.js';

const SDK = dirname(realpathSync(fileURLToPath(import.meta.url)));

/**
 * The interfaces that a program imports only with the option of their name, because a new import needs the deployer's
 * consent. Each has a module that replaces it otherwise.
 */
const OPTIONAL = {
  authority: 'src/no-authority.js',
  http: 'src/no-external.js',
  models: 'src/no-external.js',
  parts: 'src/no-external.js',
  tasks: 'src/no-external.js',
};

/** The file of a package, searched from a folder upwards. @param {string} folder @param {string} path @returns {string} */
function installed(folder, path) {
  const found = join(folder, 'node_modules', path);
  if (existsSync(found)) return realpathSync(found);
  if (dirname(folder) === folder)
    throw new Error(`${path.split('/dist')[0]} is missing; run: npm install --save-dev @bytecodealliance/jco`);
  return installed(dirname(folder), path);
}

/**
 * The agent and all that it imports as one module.
 * @param {string} agent
 * @param {string} jco
 * @param {string[]} imports The optional interfaces that it imports.
 */
async function bundle(agent, jco, imports) {
  const { rolldown } = await import(pathToFileURL(installed(dirname(jco), 'rolldown/dist/index.mjs')).href);
  /** @type {Record<string, string>} */
  const own = { caxton: join(SDK, 'index.js'), 'caxton-program': agent };
  for (const [name, absent] of Object.entries(OPTIONAL)) own[`caxton-${name}`] = join(SDK, absent);
  const resolveId = (/** @type {string} */ id) => {
    const imported = imports.find((name) => id === `caxton-${name}`);
    if (imported) return { id: `caxton:agent/${imported}@0.1.0`, external: true };
    return /^(caxton|wasi):/.test(id) ? { id, external: true } : own[id];
  };
  /** @type {string[]} */
  const missing = [];
  /** @param {string} level @param {{ code?: string, message: string }} log @param {(level: string, log: object) => void} report */
  const onLog = (level, log, report) => {
    if (log.code === 'UNRESOLVED_IMPORT') missing.push(/Could not resolve .*/.exec(log.message)?.[0] ?? log.message);
    // src/component.js reads two exports that most agents lack.
    else if (log.code !== 'IMPORT_IS_UNDEFINED' || !/`(stateFormat|migrate)`/.test(log.message)) report(level, log);
  };
  /** @type {Syntax[]} */
  let functions = [];
  /** @this {{ parse(code: string): Syntax }} @param {object} _options @param {Record<string, { code?: string }>} files */
  function generateBundle(_options, files) {
    functions = Object.values(files).flatMap(({ code }) => (code ? asyncFunctionsIn(this.parse(code)) : []));
  }
  const build = await rolldown({
    input: join(SDK, 'src/component.js'),
    cwd: dirname(agent),
    platform: 'neutral',
    resolve: { mainFields: ['module', 'main'] },
    plugins: [{ name: 'caxton', resolveId, generateBundle }],
    onLog,
  });
  const { output } = await build.generate({
    format: 'esm',
    codeSplitting: false,
    sourcemap: true,
    dir: dirname(agent),
  });
  await build.close();
  if (missing.length > 0) {
    throw new Error(`${missing.join('\n')}\nInstall packages with npm. A program has no modules of Node.js.`);
  }
  const { code, map } = output[0];
  const sources = sourcesOf(map, dirname(agent));
  refuseOwn(functions, code, sources);
  const text = guarded(functions, code).replace(/\n\/\/# sourceMappingURL=.*\s*$/, '');
  return { code: `${text}\nglobalThis.caxtonSources = ${JSON.stringify(sources)};\n`, sources };
}

/**
 * A node of a syntax tree (ESTree).
 * @typedef {{ type: string, start: number, end: number, async?: boolean, body: Syntax }} Syntax
 */

/** The `async` functions of a syntax tree. @param {Syntax} tree */
function asyncFunctionsIn(tree) {
  /** @type {Syntax[]} */
  const found = [];
  for (const open = [tree]; open.length > 0;) {
    const node = /** @type {Syntax} */ (open.pop());
    if (node.async === true) found.push(node);
    for (const child of Object.values(node)) {
      if (typeof child === 'object' && child !== null) open.push(child);
    }
  }
  return found.sort((left, right) => left.start - right.start);
}

/**
 * Throws if the project's own files have `async` functions. Those of packages pass: many have some beside their
 * synchronous interface.
 * @param {Syntax[]} functions
 * @param {string} code
 * @param {import('./src/logs.js').Sources} sources
 */
function refuseOwn(functions, code, sources) {
  const errors = functions.flatMap(({ start }) => {
    const lines = code.slice(0, start).split('\n');
    const place = placeIn(sources, lines.length, lines[lines.length - 1].length + 1);
    return place && !/(^|[\\/])node_modules[\\/]/.test(place) ? [`${place}: a function cannot be \`async\``] : [];
  });
  if (errors.length > 0) throw new Error(`${errors.join('\n')}\nRemove \`async\` and \`await\`: ${NO_JOBS}.`);
}

/**
 * The code in which each of the functions fails the reaction that calls it, see src/globals.js. No line moves.
 * @param {Syntax[]} functions
 * @param {string} code
 */
function guarded(functions, code) {
  const guard = 'globalThis.caxtonRefusePromise()';
  const insertions = functions.flatMap(({ body }) =>
    body.type === 'BlockStatement'
      ? [{ at: body.start + 1, text: `${guard};` }]
      : [
          { at: body.start, text: `(${guard}, ` },
          { at: body.end, text: ')' },
        ],
  );
  insertions.sort((left, right) => right.at - left.at);
  return insertions.reduce((code, { at, text }) => code.slice(0, at) + text + code.slice(at), code);
}

/**
 * The author's places for the places in a bundle, see src/logs.js.
 * @param {{ mappings: string, sources: string[] }} map
 * @param {string} root
 * @returns {import('./src/logs.js').Sources}
 */
function sourcesOf(map, root) {
  const files = map.sources.map((source) => resolve(root, source));
  const own = files.map((file) => relative(SDK, file).startsWith('..'));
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
      const isNew = places.at(-2) !== source || places.at(-1) !== line + 1;
      if (own[source] && isNew) places.push(column, source, line + 1);
    }
    return places;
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

/** Writes the world of the program and the contract to a folder. @param {string} folder @param {string[]} imports */
function writeWorld(folder, imports) {
  const world = readFileSync(join(SDK, 'wit/world.wit'), 'utf8');
  mkdirSync(join(folder, 'deps'), { recursive: true });
  const lines = imports.map((name) => `  import caxton:agent/${name}@0.1.0;\n`).join('');
  writeFileSync(join(folder, 'world.wit'), world.replace(/}\s*$/, `${lines}}\n`));
  const contract = join(SDK, '../wit/agent.wit');
  if (!existsSync(contract)) throw new Error(`the contract is missing: copy agent.wit to ${contract}`);
  copyFileSync(contract, join(folder, 'deps/agent.wit'));
}

/** Compiles the agent. @param {string} agent @param {string} output @param {string[]} imports @param {string} folder */
async function compile(agent, output, imports, folder) {
  const jco = installed(dirname(agent), '@bytecodealliance/jco/dist/jco.js');
  const { code, sources } = await bundle(agent, jco, imports);
  writeFileSync(join(folder, 'agent.js'), code);
  writeWorld(join(folder, 'wit'), imports);
  const options = ['--wit', 'wit', '-n', 'program', '--backend', 'qjs', '--backend-qjs-disable-async'];
  const command = [jco, 'componentize', 'agent.js', ...options, '-o', output];
  const done = spawnSync(process.execPath, command, { cwd: folder, encoding: 'utf8' });
  if (done.status === 0) return;
  /** @type {(all: string, line: string, column: string) => string} */
  const place = (all, line, column) => placeIn(sources, Number(line), Number(column)) ?? all;
  throw new Error(`jco failed:\n${(done.stdout + done.stderr).replace(/\/agent\.js:(\d+):(\d+)/g, place)}`);
}

const USAGE = 'usage: caxton-build agent.js -o agent.wasm [--authority] [--http] [--models] [--parts] [--tasks]';
const folder = mkdtempSync(join(tmpdir(), 'caxton-build-'));
try {
  const { values, positionals } = parseArgs({
    allowPositionals: true,
    options: {
      output: { type: 'string', short: 'o' },
      ...Object.fromEntries(Object.keys(OPTIONAL).map((name) => [name, { type: 'boolean' }])),
      help: { type: 'boolean', short: 'h' },
    },
  });
  const [file] = positionals;
  const imports = Object.keys(OPTIONAL).filter((name) => name in values);
  if (values.help) console.log(USAGE);
  else if (!file || positionals.length > 1 || !values.output) throw new Error(USAGE);
  else if (!existsSync(file)) throw new Error(`\`${file}\` does not exist`);
  else await compile(resolve(file), resolve(values.output), imports, folder);
} catch (/** @type {any} */ error) {
  const isWithoutDefault =
    /"default" is not exported by/.test(error.message) && error.message.includes("'caxton-program'");
  const text = isWithoutDefault
    ? 'the agent has no default export: write `export default function handle(message) { … }`'
    : error.message;
  console.error(`caxton-build: ${text}`);
  process.exitCode = 1;
} finally {
  rmSync(folder, { recursive: true, force: true });
}

#!/usr/bin/env node
// Compiles an agent: caxton-build agent.js -o agent.wasm [--authority] [--http] [--models] [--parts] [--tasks]
//
// jco takes one module, so bundle.js joins the agent with the SDK and the imported packages. The tools are searched from the
// agent's folder.
// With the variable CAXTON_DEV, which `caxton agent dev` sets, development.js compiles only when the packages have changed.

import { spawnSync } from 'node:child_process';
import { copyFileSync, existsSync, mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { dirname, join, resolve } from 'node:path';
import { parseArgs } from 'node:util';

import { OPTIONAL, SDK, bundle, installed } from './bundle.js';
import { develop } from './development.js';
import { placeIn } from './src/logs.js';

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

/**
 * Compiles the agent, and returns the files of its modules.
 * @param {string} agent
 * @param {string} output
 * @param {string[]} imports
 * @param {string} folder
 * @param {string} [project] See `bundle`.
 */
async function compile(agent, output, imports, folder, project) {
  const jco = join(installed(project ?? dirname(agent), '@bytecodealliance/jco'), 'dist/jco.js');
  const { code, sources, files } = await bundle(agent, imports, project);
  writeFileSync(join(folder, 'agent.js'), code);
  writeWorld(join(folder, 'wit'), imports);
  const options = ['--wit', 'wit', '-n', 'program', '--backend', 'qjs', '--backend-qjs-disable-async'];
  const command = [jco, 'componentize', 'agent.js', ...options, '-o', output];
  const done = spawnSync(process.execPath, command, { cwd: folder, encoding: 'utf8' });
  if (done.status === 0) return files;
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
  else if (!process.env.CAXTON_DEV) await compile(resolve(file), resolve(values.output), imports, folder);
  else {
    await develop(resolve(file), resolve(values.output), imports, (module, output, project) =>
      compile(module, output, imports, folder, project),
    );
  }
} catch (/** @type {any} */ error) {
  console.error(`caxton-build: ${error.message}`);
  process.exitCode = 1;
} finally {
  rmSync(folder, { recursive: true, force: true });
}

// The build of `caxton agent dev`. QuickJS with the SDK and the packages is kept, and the author's code is appended to it as text,
// which src/development/load.js runs at the start of each instance. The node compiles the kept part only once.

import {
  appendFileSync,
  copyFileSync,
  existsSync,
  mkdirSync,
  readFileSync,
  realpathSync,
  rmSync,
  statSync,
  writeFileSync,
} from 'node:fs';
import { basename, dirname, isAbsolute, join, relative } from 'node:path';

import { SDK, build, esbuildOf, sourcesOf } from './bundle.js';
import { lower } from './lower.js';

/** What the kept part depends on besides its modules. */
const TOOLS = ['build.js', 'bundle.js', 'lower.js', 'package.json', 'wit/world.wit', '../wit/agent.wit'];

/** An import of a package, as esbuild prints it. */
const IMPORT = /^import (?:([^";]*|\{[^}]*\}) from )?"caxton-package:([^"]*)"(?: with \{[^}]*\})?;/gm;
const IMPORT_CALL = /\b(import|__require\d*)\("caxton-package:([^"]*)"\)/g;

/** An identifier for a package. @param {string} path @param {boolean} isRequired */
const keyOf = (path, isRequired) => `${isRequired ? 'required' : 'imported'}_${Buffer.from(path).toString('hex')}`;

/**
 * A plugin of esbuild that leaves out the SDK and the packages. It notes each under its key.
 * @param {string} root
 * @param {Map<string, { name: string, path: string, isRequired: boolean }>} packages
 */
function withoutPackages(root, packages) {
  /** @param {string} name @param {string} path @param {string} kind */
  function external(name, path, kind) {
    const isRequired = kind === 'require-call';
    const key = keyOf(isAbsolute(path) ? relative(root, path) : path, isRequired);
    packages.set(key, { name, path, isRequired });
    return { path: `caxton-package:${key}`, external: true };
  }
  /** @param {any} plugin */
  function setup(plugin) {
    plugin.onResolve({ filter: /^[^./]/ }, async (/** @type {any} */ { path, kind, pluginData, ...from }) => {
      if (pluginData || path === 'caxton-program') return undefined;
      if (/^(caxton$|caxton:|wasi:)/.test(path)) return external(path, path, kind);
      const { importer, resolveDir } = from;
      const found = await plugin.resolve(path, { kind, importer, resolveDir, pluginData: true });
      const isPackage = found.namespace === 'file' && /[\\/]node_modules[\\/]/.test(found.path);
      return isPackage ? external(path, found.path, kind) : undefined;
    });
  }
  return { name: 'packages', setup };
}

/** The local and the exported name of each binding of an import; `*` for the namespace. @param {string} clause */
function bindingsOf(clause) {
  const [, first, all, listed = ''] = /^([^\s,{*]+)?,? ?(?:\* as (\S+)|\{([^}]*)\})?$/.exec(clause) ?? [];
  const named = listed.split(',').map((binding) => binding.trim().split(' as '));
  const bindings = [[first, 'default'], [all, '*'], ...named.map(([name, local = name]) => [local, name])];
  return bindings.filter(([local]) => local);
}

/** The author's code as a script, and a module that imports its packages. @param {string} root @param {string} agent */
async function divide(root, agent) {
  /** @type {Parameters<typeof withoutPackages>[1]} */
  const packages = new Map();
  const options = { plugins: [withoutPackages(root, packages)], supported: { 'import-meta': false } };
  const own = await build(root, join(SDK, 'src/development/entry.js'), () => ({ path: realpathSync(agent) }), options);
  // In the order of the imports, on which a polyfill can depend. The SDK is always first, so that a new import of it changes nothing.
  const used = new Set([keyOf('caxton', false)]);
  /** Each use of an imported name reads it from its package, which may change it. @type {Record<string, string>} */
  const define = {};
  /** @type {string[][]} */
  const expected = [];
  const plain = own.code
    .replace(IMPORT, (statement, clause = '', key) => {
      used.add(key);
      for (const [local, name] of bindingsOf(clause)) {
        define[local] = `caxtonPackages.${key}${name === '*' ? '' : `.${name}`}`;
        if (name !== '*') expected.push([key, name, packages.get(key)?.name ?? '']);
      }
      return statement.replace(/.+/g, '');
    })
    .replace(IMPORT_CALL, (_, call, key) => {
      used.add(key);
      return `${call === 'import' ? 'Promise.resolve' : ''}(caxtonPackages.${key})`;
    });
  const { code, map } = await lower(esbuildOf(root), plain, { format: 'iife', define });
  const { names, lines } = sourcesOf(JSON.parse(map), root);
  const sources = JSON.stringify({ names, lines: ['', ...lines] });
  const head = `globalThis.caxtonEvaluated = ${sources}; caxtonExpect(${JSON.stringify(expected)});`;
  const imports = [...used].map((key) => {
    const { path = 'caxton', isRequired = false } = packages.get(key) ?? {};
    const name = JSON.stringify(path);
    const statement = isRequired ? `const ${key} = require(${name});` : `import * as ${key} from ${name};`;
    return `${statement} caxtonPackages.${key} = ${key};\n`;
  });
  return {
    script: `${head} (function () { 'use strict';\n${code}\n})();`,
    module: `globalThis.caxtonPackages = {};\n${imports.join('')}export default () => {};\n`,
  };
}

/** Appends the custom section `caxton:argument`. @param {string} file @param {string} text */
function appendArgument(file, text) {
  const content = new TextEncoder().encode(`\x0fcaxton:argument${text}`);
  const length = [0, 7, 14, 21, 28].map((shift) => ((content.length >>> shift) & 0x7f) | (shift < 28 ? 0x80 : 0));
  for (const bytes of [Uint8Array.of(0, ...length), content]) appendFileSync(file, bytes);
}

/** @param {string} file */
function stampOf(file) {
  const { size, mtimeMs } = statSync(file, { throwIfNoEntry: false }) ?? {};
  return `${size} ${mtimeMs}`;
}

/**
 * @param {string} agent
 * @param {string} output
 * @param {string[]} imports The optional interfaces.
 * @param {(module: string, output: string, project: string) => Promise<string[]>} compile Returns the files that it has read.
 */
export async function develop(agent, output, imports, compile) {
  const root = realpathSync(dirname(agent));
  const { script, module } = await divide(root, agent);
  const folder = join(root, 'node_modules/.cache/caxton', basename(agent));
  const [entry, base, record] = ['packages.mjs', 'base.wasm', 'inputs.json'].map((name) => join(folder, name));
  const key = `${imports}\n${module}`;
  /** @type {{ key?: string, files: [string, string][] }} */
  const kept = existsSync(record) && existsSync(base) ? JSON.parse(readFileSync(record, 'utf8')) : { files: [] };
  if (kept.key !== key || kept.files.some(([file, stamp]) => stampOf(file) !== stamp)) {
    rmSync(folder, { recursive: true, force: true });
    mkdirSync(folder, { recursive: true });
    writeFileSync(entry, module);
    const files = [...(await compile(entry, base, root)), ...TOOLS.map((file) => join(SDK, file))];
    writeFileSync(record, JSON.stringify({ key, files: files.map((file) => [file, stampOf(file)]) }));
  }
  copyFileSync(base, output);
  appendArgument(output, script);
}

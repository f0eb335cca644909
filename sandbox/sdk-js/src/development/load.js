// Runs the source that a program of `caxton agent dev` carries. See development.js.

/// <reference path="../contract.d.ts" />

import { getArguments } from 'wasi:cli/environment@0.2.12';

import { runJobs } from '../engine/jobs.js';

/** Refuses an import that a whole build would refuse. @param {string[][]} imports Each has a key, a name and its package. */
function caxtonExpect(imports) {
  const { caxtonPackages } = /** @type {any} */ (globalThis);
  const [, name, from] = imports.find(([key, name]) => !(name in caxtonPackages[key])) ?? [];
  if (name) throw new SyntaxError(`\`${from}\` has no export \`${name}\``);
}

/** The author's module. No message may be handled yet, so that its code can do only what it could in a build. */
export function load() {
  const [source] = getArguments();
  if (!source) throw new Error('the node is too old for this build of `caxton agent dev`: use `caxton agent deploy`');
  Object.assign(globalThis, { caxtonExpect });
  // oxlint-disable-next-line no-eval
  globalThis.eval(source);
  const loaded = /** @type {any} */ (globalThis);
  /** @type {unknown[]} */
  const errors = [];
  loaded.caxtonLoading?.catch((/** @type {unknown} */ error) => errors.push(error));
  runJobs();
  if (errors.length > 0) throw errors[0];
  if (!loaded.caxtonProgram) throw new Error('an `await` outside functions waits for a promise that nothing settles');
  return loaded.caxtonProgram;
}

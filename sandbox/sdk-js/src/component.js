// The program that build.js compiles: connects the author's module to the imports and the export of the contract.

import './globals.js';

import * as kv from 'caxton:agent/kv@0.1.0';
import { write } from 'caxton:agent/log@0.1.0';
import * as messaging from 'caxton:agent/messaging@0.1.0';
import { getEnvironment } from 'wasi:cli/environment@0.2.12';
import { exit } from 'wasi:cli/exit@0.2.12';
import { getStderr } from 'wasi:cli/stderr@0.2.12';

// build.js resolves both: the imports about authority are absent from most programs.
import * as authority from 'caxton-authority';
import program from 'caxton-program';

import { ContractError, Denied, errorOf } from './errors.js';
import { Message } from './messages.js';
import { handlerOf, react } from './program.js';
import { encode, wellFormed } from './text.js';

const handle = handlerOf(program);

/**
 * Makes an import throw the errors of errors.js.
 * @template {unknown[]} A
 * @template R
 * @param {((...values: A) => R) | undefined} call
 * @returns {(...values: A) => R}
 */
const called =
  (call) =>
  (...values) => {
    if (!call) throw new Denied('this program was built without `authority`: build it with `caxton-build --authority`');
    try {
      return call(...values);
    } catch (/** @type {any} */ error) {
      throw error?.payload?.tag ? errorOf(error.payload) : error;
    }
  };

/** @type {Record<string, string> | undefined} */
let environment;

/** @type {import('./host.js').Host} */
const node = {
  send: called(messaging.send),
  find: messaging.find,
  get: called(kv.get),
  set: called(kv.set),
  delete: called(kv.delete),
  listKeys: called(kv.listKeys),
  writeLog: write,
  // A node logs standard error at `error`, also above the rate limit of the log, and repeats it in the error of a
  // deployment.
  report: (exception) => getStderr().blockingWriteAndFlush(encode(`${exception}\n`)),
  environment: () => (environment ??= Object.fromEntries(getEnvironment())),
  narrow: called(authority.narrow),
  delegate: called(authority.delegate),
  actForSender: called(authority.actForSender),
};

export const handler = {
  /** @param {import('../index.js').Received} received */
  handleMessage(received) {
    try {
      return react(handle, new Message(received), node);
    } catch (exception) {
      if (exception instanceof ContractError) throw { tag: exception.tag, val: wellFormed(String(exception.message)) };
      // `react` has reported it. If it left this function, the engine would add the lines of a panic of its own.
      exit({ tag: 'err' });
      throw exception;
    }
  },
};

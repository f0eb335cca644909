// The program that build.js compiles: connects the author's module to the imports and the export of the contract.

import './engine/globals.js';
// bundle.js resolves this to engine/web.js, or to nothing if the program needs none of its globals.
import 'caxton-web';
// The same for engine/process.js.
import 'caxton-process';

import { ask } from 'caxton:agent/calls@0.1.0';
import * as kv from 'caxton:agent/kv@0.1.0';
import { write } from 'caxton:agent/log@0.1.0';
import * as messaging from 'caxton:agent/messaging@0.1.0';
import * as secrets from 'caxton:agent/secrets@0.1.0';
import * as timers from 'caxton:agent/timers@0.1.0';
import * as tools from 'caxton:agent/tools@0.1.0';
import * as topics from 'caxton:agent/topics@0.1.0';
import { getEnvironment } from 'wasi:cli/environment@0.2.12';
import { exit } from 'wasi:cli/exit@0.2.12';
import { getStderr } from 'wasi:cli/stderr@0.2.12';

// bundle.js resolves these: a program has each of the five interfaces only if it was built with its option.
import * as authority from 'caxton-authority';
import * as http from 'caxton-http';
import * as models from 'caxton-models';
import * as parts from 'caxton-parts';
import * as tasks from 'caxton-tasks';
// Only a build for `caxton agent dev` has it.
import * as development from 'caxton-development';
import program, * as exported from 'caxton-program';

import { completionIn, dueOut, eventIn, limitsOut, messageIn, messageOut, requestOut, timerIn } from './engine/integers.js';
import { endBuild, runJobs } from './engine/jobs.js';
import { CallError, ContractError, Denied, FetchError, ModelError, errorOf } from './errors.js';
import { locateScopes, newScope } from './host.js';
import { describe } from './logs.js';
import { Message } from './messages.js';
import { agentOf, finish, react } from './program.js';
import { encode, wellFormed } from './text.js';

// Each export is named, so that the bundler still drops the unused ones.
let agent = agentOf({
  [Symbol.toStringTag]: 'Module',
  default: program,
  stateFormat: exported.stateFormat,
  migrate: exported.migrate,
});

/**
 * Makes an import throw the errors of errors.js.
 * @template {unknown[]} A
 * @template R
 * @param {(...values: A) => R} call
 * @param {typeof CallError} [ForRecord] The error of an interface that has its own.
 * @returns {(...values: A) => R}
 */
const called =
  (call, ForRecord = CallError) =>
  (...values) => {
    try {
      return call(...values);
    } catch (/** @type {any} */ error) {
      throw error?.payload ? errorOf(error.payload, ForRecord) : error;
    }
  };

/**
 * As `called`, for an import that the program may lack.
 * @template {unknown[]} A
 * @template R
 * @param {string} name The interface, and the option of the build.
 * @param {((...values: A) => R) | undefined} call
 * @param {typeof CallError} [ForRecord]
 * @returns {(...values: A) => R}
 */
function optional(name, call, ForRecord) {
  if (call) return called(call, ForRecord);
  return () => {
    throw new Denied(`this program was built without \`${name}\`: build it with \`caxton-build --${name}\``);
  };
}

const narrow = optional('authority', authority.narrow);
const delegate = optional('authority', authority.delegate);
const sendRequest = optional('http', http.fetch, FetchError);
const complete = optional('models', models.complete, ModelError);
const startStream = optional('models', models.start, ModelError);
const setOptions = optional('models', models.setOptions);
const nextPiece = optional('models', models.nextPiece, ModelError);
const startTask = optional('tasks', tasks.start);
const waitAny = optional('tasks', tasks.waitAny);

/** Passes the options of a prompt, which is then sent. @param {import('./models.js').RawPrompt} prompt */
function afterOptions({ options, ...prompt }) {
  if (options) setOptions(options);
  return prompt;
}

/** What the engine takes for each kind of task, where that differs. @type {Record<string, (work: any) => any>} */
const WORK_OUT = {
  ask: messageOut,
  fetch: requestOut,
  'fetch-stream': requestOut,
  complete: afterOptions,
  'complete-stream': afterOptions,
  sleep: dueOut,
};

/** @type {Record<string, string> | undefined} */
let environment;

/** @type {import('./host.js').Host} */
const node = {
  send: called((message) => messaging.send(messageOut(message))),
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
  narrow: (limits) => narrow(limitsOut(limits)),
  delegate: (receiver, limits) => delegate(receiver, limitsOut(limits)),
  actForSender: optional('authority', authority.actForSender),
  ask: called((request) => messageIn(ask(messageOut(request)))),
  setTimer: called((name, due, contentType, content) => timers.set(name, dueOut(due), contentType, content)),
  cancelTimer: called(timers.cancel),
  listTimers: called((prefix, startAfter, limit) => timers.listTimers(prefix, startAfter, limit).map(timerIn)),
  subscribe: called(topics.subscribe),
  unsubscribe: called(topics.unsubscribe),
  external: {
    fetch: (request) => sendRequest(requestOut(request)),
    secret: called(secrets.get),
    placeholder: called(secrets.placeholder),
    listTools: called(tools.listTools),
    callTool: called(tools.call),
    complete: (prompt) => completionIn(complete(afterOptions(prompt))),
    start: (prompt) => startStream(afterOptions(prompt)),
    embed: optional('models', models.embed, ModelError),
    nextPiece: (id) => eventIn(nextPiece(id)),
    close: optional('models', models.close),
    sendPart: optional('parts', parts.sendNow),
  },
  tasks: {
    start: ({ tag, val }) => startTask({ tag, val: WORK_OUT[tag]?.(val) ?? val }),
    waitAny(ids) {
      const [id, event] = waitAny(ids);
      return [id, eventIn(event)];
    },
    cancel: optional('tasks', tasks.cancel),
    promiseUrl: optional('tasks', tasks.promiseUrl),
    nowMs: Date.now,
  },
};

/** @type {import('./host.js').Scope | undefined} */
let scope;
locateScopes(() => scope);

let { load } = development;

/** @param {() => unknown} load */
function loadAgent(load) {
  try {
    agent = agentOf(load());
  } catch (exception) {
    node.report(describe(exception));
    exit({ tag: 'err' });
  }
}

const handler = {
  /** @param {import('../index.js').Received} received */
  handleMessage(received) {
    if (load) loadAgent(load);
    load = undefined;
    try {
      endBuild();
      const { loop } = (scope = newScope(node));
      loop.start(() => react(agent, new Message(messageIn(received))));
      do runJobs();
      while (!loop.outcome && loop.advance());
      return finish(scope).map(messageOut);
    } catch (exception) {
      if (exception instanceof ContractError) throw { tag: exception.tag, val: wellFormed(String(exception.message)) };
      // `finish` has reported it. If it left this function, the engine would add the lines of a panic of its own.
      exit({ tag: 'err' });
      throw exception;
    }
  },
};

// bundle.js exports it.
Object.assign(globalThis, { caxtonHandler: handler });

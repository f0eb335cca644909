// The global `process`, as bundlers give it to packages in browsers. bundle.js adds it if a program reads `process.env`.
//
// The build has only the keys of the node's models, so that a client can be created outside the handler.

import { env, isReacting } from '../host.js';
import { MODEL_KEYS } from '../model-keys.js';
import { define } from './jobs.js';

/** What the program has assigned. @type {Record<string | symbol, string>} */
const assigned = {};

/** @returns {Record<string | symbol, string | undefined>} */
const variables = () => ({ ...MODEL_KEYS, ...(isReacting() ? env : {}), ...assigned });

define({
  process: {
    browser: true,
    argv: [],
    versions: {},
    env: new Proxy(assigned, {
      get: (_, name) => variables()[name],
      has: (_, name) => name in variables(),
      ownKeys: () => Reflect.ownKeys(variables()),
      getOwnPropertyDescriptor: (_, name) => Object.getOwnPropertyDescriptor(variables(), name),
    }),
    /** @type {(job: (...values: unknown[]) => void, ...values: unknown[]) => void} */
    nextTick: (job, ...values) => queueMicrotask(() => job(...values)),
  },
});

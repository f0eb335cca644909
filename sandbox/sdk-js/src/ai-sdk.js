// Makes `@ai-sdk/openai` send whole histories to the node's models. bundle.js adds it to that package.
//
// By default the package expects OpenAI to store each answer, and later sends only its id. The node stores no answers, so that a
// history which a program has deleted is gone. Requests with another key keep the package's default.

import { NODE_KEY } from './model-keys.js';

/**
 * @typedef {{ providerOptions?: Record<string, object> }} Options
 * @typedef {{ config: { headers?: () => object } }} Model
 */

/** @param {() => { responses: (name: string) => Model }} createOpenAI */
export function sendWholeHistories(createOpenAI) {
  const prototype = Object.getPrototypeOf(createOpenAI().responses('default'));
  for (const name of ['doGenerate', 'doStream']) {
    const call = prototype[name];
    /** @type {(this: Model, options: Options) => unknown} */
    prototype[name] = function (options) {
      const isForNode = Object.values(this.config.headers?.() ?? {}).includes(`Bearer ${NODE_KEY}`);
      const openai = { store: false, ...options.providerOptions?.openai };
      const providerOptions = { ...options.providerOptions, openai };
      return call.call(this, isForNode ? { ...options, providerOptions } : options);
    };
  }
}

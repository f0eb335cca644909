// The variables from which the libraries of providers take their keys.

/** With this key a request is a call of the node's models. It is no secret: the agent's rights decide. */
export const NODE_KEY = 'caxton-models';

/** @type {Readonly<Record<string, string>>} */
export const MODEL_KEYS = { OPENAI_API_KEY: NODE_KEY, ANTHROPIC_API_KEY: NODE_KEY };

// A fake node to test agents with plain `node --test`.
//
// - node.js: the node: keys, log, sent messages, clock and migrations. It checks no rights.
// - reaction.js: the host of one reaction.
// - driver.js: runs its event loop, and gives it the globals `fetch` and `setTimeout`.
// - limits.js: a node's default limits, and its checks of keys and messages.
// - messages.js: messages as a node delivers them.
// - calls.js: scripted replies to `ask`, and the stored replies of a durable message.
// - timers.js, topics.js: timers and subscriptions.
// - external.js: the HTTP requests, secrets, tools, models and parts of one reaction.
// - http.js, secrets.js, tools.js, models.js, script.js: their scripted answers and records.
// - tasks.js: tasks in virtual time, scripted promises and cancellation.
// - conversations.js: the interaction protocols that a node enforces.
// - authority.js: records how an agent uses its authority. A test can deny such calls.

import { MODEL_KEYS } from '../src/model-keys.js';

export { Diverged } from './calls.js';
export { Refused } from './conversations.js';
export { message, publication, schedule } from './messages.js';
export { Node } from './node.js';
export { Stuck } from './tasks.js';

// As on a node, a provider's client needs no key in the code.
for (const [name, key] of Object.entries(MODEL_KEYS)) process.env[name] ??= key;

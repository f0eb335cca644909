// A Caxton agent in a few lines of JavaScript: the default export of a module is a function of one message.
//
//   import { log } from 'caxton';
//
//   export default function greet(message) {
//     log.info(`asked by ${message.sender}`);
//     return message.reply('inform', 'hello');
//   }
//
// - src/messages.js: the messages that an agent receives and sends.
// - src/errors.js: the errors of the contract.
// - src/program.js: how a message reaches the agent's function, and a migration its `migrate`.
// - src/host.js: what a node offers to a program.
// - src/http.js, src/tools.js, src/models.js: HTTP requests, tools and language models.
// - src/databases.js: PostgreSQL and Redis.
// - src/tasks.js: calls in parallel, sleeps and promises.
// - src/loop.js: the event loop of a reaction.
// - src/web/: `fetch`, timers and other globals of the web platform.
// - src/logs.js: the agent's log, and the text of an exception in it.
// - src/text.js: UTF-8.
// - src/component.js, src/engine/: the node that runs a compiled program. fake/ replaces it in tests.
// - build.js, bundle.js, lower.js: the command `caxton-build`, which compiles an agent.

export { Database, DatabaseError } from './src/databases.js';
export { CallError, Denied, Failed, FetchError, Invalid, ModelError, NotFound, Quota } from './src/errors.js';
export { ask, authority, deleteEntity, env, find, kv, send } from './src/host.js';
export { after, at, cancelTimer, timers } from './src/host.js';
export { publish, subscribe, unsubscribe } from './src/host.js';
export { secret, secretPlaceholder, sendPart } from './src/host.js';
export { fetch } from './src/http.js';
export { log } from './src/logs.js';
export { HEALTH_CONTENT_TYPE, Message, Outgoing, subConversation } from './src/messages.js';
export { complete, embed, runToolCall, stream, toolTurn } from './src/models.js';
export * as tasks from './src/tasks.js';
export { decode, encode } from './src/text.js';
export { callTool, tools } from './src/tools.js';

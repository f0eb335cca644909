// Call Caxton agents from an application. This entry needs only `fetch`; node.ts adds files and variables.
//
// - client.ts: the operations.
// - settings.ts: the addresses of the nodes, and the API key.
// - attempts.ts: which request is repeated, on which node, and when.
// - stream.ts, events.ts: replies in parts, over reconnections; the format of server-sent events.
// - transport.ts: one exchange with one node.
// - records.ts, errors.ts: the results.

export { Client } from './client.js';
export type { CallOptions, ListOptions, MessageOptions } from './client.js';
export { AgentError, ApiError, CaxtonError, NoResponse, PartsLost, ReplyExpired, Timeout } from './errors.js';
export type { Approval, Content, Message, Page, Part, Reset, Run, Sent } from './records.js';
export type { ClientOptions } from './settings.js';
export type { Stream } from './stream.js';

// The imports of a compiled program as the engine offers them. An error is thrown as `Error` with the field `payload`.
// Records have the types of the SDK; engine/integers.js converts their `u64`.

declare module 'caxton:agent/log@0.1.0' {
  export function write(level: import('./host.js').Level, text: string): void;
}

declare module 'caxton:agent/messaging@0.1.0' {
  export function send(message: import('../index.js').Outgoing): string;
  export function find(service: string): string[];
}

declare module 'caxton:agent/kv@0.1.0' {
  export function get(key: string): Uint8Array | undefined;
  export function set(key: string, value: Uint8Array): void;
  function remove(key: string): void;
  export { remove as delete };
  export function listKeys(prefix: string, startAfter: string | undefined, limit: number): string[];
}

declare module 'caxton:agent/calls@0.1.0' {
  export const ask: import('./host.js').Host['ask'];
}

declare module 'caxton:agent/timers@0.1.0' {
  export const set: import('./host.js').Host['setTimer'];
  export const cancel: import('./host.js').Host['cancelTimer'];
  export const listTimers: import('./host.js').Host['listTimers'];
}

declare module 'caxton:agent/topics@0.1.0' {
  export function subscribe(topic: string): void;
  export function unsubscribe(topic: string): void;
}

declare module 'caxton:agent/secrets@0.1.0' {
  export function get(name: string): Uint8Array;
  export function placeholder(name: string): string;
}

declare module 'caxton:agent/tools@0.1.0' {
  export const call: import('./host.js').ExternalHost['callTool'];
  export const listTools: import('./host.js').ExternalHost['listTools'];
}

declare module 'wasi:random/random@0.2.12' {
  export function getRandomBytes(length: bigint): Uint8Array;
}

declare module 'wasi:cli/environment@0.2.12' {
  export function getEnvironment(): [string, string][];
  export function getArguments(): string[];
}

declare module 'caxton-development' {
  export const load: (() => unknown) | undefined;
}

declare module 'wasi:cli/exit@0.2.12' {
  export function exit(status: { tag: 'ok' | 'err' }): void;
}

declare module 'wasi:cli/stderr@0.2.12' {
  export function getStderr(): { blockingWriteAndFlush(contents: Uint8Array): void };
}

declare module 'caxton-authority' {
  export const narrow: ((limits: import('./host.js').Limits) => void) | undefined;
  export const delegate: ((receiver: string, limits: import('./host.js').Limits) => void) | undefined;
  export const actForSender: (() => void) | undefined;
}

declare module 'caxton-http' {
  export const fetch: import('./host.js').ExternalHost['fetch'] | undefined;
}

declare module 'caxton-models' {
  export const complete: import('./host.js').ExternalHost['complete'] | undefined;
  export const start: import('./host.js').ExternalHost['start'] | undefined;
  export const nextPiece: import('./host.js').ExternalHost['nextPiece'] | undefined;
  export const close: import('./host.js').ExternalHost['close'] | undefined;
  export const setOptions: ((options: import('./models.js').RawOptions) => void) | undefined;
  export const embed: import('./host.js').ExternalHost['embed'] | undefined;
}

declare module 'caxton-parts' {
  export const sendNow: import('./host.js').ExternalHost['sendPart'] | undefined;
}

declare module 'caxton-tasks' {
  export const start: import('./host.js').TasksHost['start'] | undefined;
  export const waitAny: import('./host.js').TasksHost['waitAny'] | undefined;
  export const cancel: import('./host.js').TasksHost['cancel'] | undefined;
  export const promiseUrl: import('./host.js').TasksHost['promiseUrl'] | undefined;
}

declare module 'caxton-program' {
  const program: import('../index.js').Handler;
  export default program;
  export const stateFormat: number | undefined;
  export const migrate: import('../index.js').Migrate | undefined;
}

// These only define globals.
declare module 'caxton-web';
declare module 'core-js/*';
declare module 'web-streams-polyfill/polyfill';

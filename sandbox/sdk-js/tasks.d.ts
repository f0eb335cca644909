// Calls and waits that a reaction starts, and waits for later. They need a build with `caxton-build --tasks`.
//
// Each call has the arguments, the result and the errors of its blocking function. Starting it may throw those errors too.
// At most 256 tasks are open at a time, and 16 of them call servers, models or tools. The end of the reaction cancels all.

import type { Completion, FetchOptions, HttpResponse, PromptOptions, ToolResult, Turn } from './external.js';
import type { Content, Message, Outgoing, OutgoingOptions } from './index.js';

/** A call or wait that has started. It belongs to its reaction, and can be awaited like a `Promise`. */
export interface Task<T> extends Pick<Promise<T>, 'then' | 'catch' | 'finally'> {
  /** Whether a wait has received its result or its failure, or `cancel` has ended it. */
  readonly isDone: boolean;
  /** Blocks until the result, or throws the failure. A later call gives the same. */
  wait(): T;
  /** Makes the task fail as `cancelled`, unless it is done. A request that has left may still have its effect. */
  cancel(): void;
}

/** A task whose result is the content with which its URL or `caxton run resolve` resolves it. */
export interface PromiseTask extends Task<Uint8Array> {
  readonly name: string;
  /** The URL at which a POST resolves the promise. It needs no other credential. */
  readonly url: string;
}

/** A durable request of a durable message needs a journal. */
export function ask(receiver: string, content?: Content, options?: OutgoingOptions): Task<Message>;
export function ask(request: Outgoing): Task<Message>;
export function fetch(url: string, options?: FetchOptions): Task<HttpResponse>;
export function complete(model: string, prompt: string | readonly Turn[], options?: PromptOptions): Task<Completion>;
/** Starts a completion whose texts `for await` reads once. Leaving the loop closes it; after its end it has `completion`. */
export function stream(
  model: string,
  prompt: string | readonly Turn[],
  options?: PromptOptions,
): AsyncIterable<string> & { readonly completion: Completion };
export function callTool(name: string, values?: object | string): Task<ToolResult>;

/** Starts a sleep of `delay` milliseconds: `await sleep(5000)`. Only a run may sleep longer than the limit `wait`. */
export function sleep(delay: number): Task<undefined>;
/** As `sleep`, for a date or milliseconds since the Unix epoch. */
export function sleepUntil(time: Date | number): Task<undefined>;
/** Starts the run's promise with this name: 1 to 64 of `A-Z a-z 0-9 _ -`. Only a run has promises. */
export function promise(name: string): PromiseTask;

/** Waits until one of the tasks is done and returns it, or throws its failure. The others stay open. */
export function first<T extends Task<unknown>[]>(...tasks: T): T[number];
/** The results in the order of the arguments. The first failure is thrown at once, and the others stay open. */
export function all<T extends unknown[]>(...tasks: { [K in keyof T]: Task<T[K]> }): T;

/** Whether a call failed because it or its run was cancelled, also if a library has wrapped the error as its `cause`. */
export function isCancelled(error: unknown): boolean;
/**
 * Lets the global `fetch` make requests again after it has failed as `cancelled`. Until then it fails again, so that a
 * library's retry does not continue the run. The SDK's own calls are made without this.
 */
export function beginCompensation(): void;

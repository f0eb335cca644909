// HTTP, secrets, tools and models. These calls are synchronous, take effect at once, and stand if the reaction fails.
// Without a journal, a repeated reaction makes them again.

import type { Content, ContentOptions } from './index.js';

export interface BodyOptions {
  /** Pairs can repeat a name. */
  headers?: Record<string, string> | Iterable<readonly [string, string]>;
  body?: Content;
  /** In place of `body`: a value as JSON, with `content-type: application/json` unless the headers have a type. */
  json?: unknown;
}

export interface FetchOptions extends BodyOptions {
  /** The default is `POST` with `body` or `json`, and otherwise `GET`. */
  method?: string;
  /** Milliseconds for the whole exchange. The default and the maximum is the limit `wait`. */
  timeout?: number;
  /** The default is `true`: the node follows up to five redirects, each of which a right must allow. */
  followRedirects?: boolean;
}

/** Lookups ignore case. Iteration gives each header, with its name in lower case. */
export interface HttpHeaders extends Iterable<[string, string]> {
  /** The values of a header, joined with `, `. */
  get(name: string): string | undefined;
  /** Each value by itself, as `set-cookie` needs it. */
  getAll(name: string): string[];
  has(name: string): boolean;
}

export interface HttpContent {
  headers: HttpHeaders;
  body: Uint8Array;
  /** The body as UTF-8, whichever charset the headers name. Wrong bytes become replacement characters. */
  text(): string;
  /** Throws `SyntaxError` if the body is not JSON. */
  json(): any;
}

export interface HttpResponse extends HttpContent {
  status: number;
  /** Whether the status is 200 to 299. */
  ok: boolean;
}

/**
 * Makes an HTTP request and returns the response, with any status. Throws `FetchError` if the call fails. Needs a right
 * `http METHODS URL`, and a build with `caxton-build --http`.
 */
export function fetch(url: string, options?: FetchOptions): HttpResponse;

/**
 * A text that the node replaces with a granted secret, in headers such as `authorization` of requests to the hosts of the
 * secret. The program never has the value. A request with a placeholder in its URL is `denied`.
 */
export function secretPlaceholder(name: string): string;
/** The value of a granted secret, which also needs the right `secret NAME`. Prefer `secretPlaceholder`. */
export function secret(name: string): Uint8Array;

export interface Tool {
  /** `SERVER/TOOL`. */
  name: string;
  description: string;
  /** The JSON Schema of the arguments. */
  inputSchema: Record<string, any>;
}

/** A part of a tool's result, such as `{ type: 'text', text: '…' }`. */
export interface ContentBlock {
  type: string;
  [field: string]: any;
}

export interface ToolResult {
  /** The text blocks of `content`, joined with line feeds. */
  text: string;
  content: ContentBlock[];
  /** `undefined` if the tool has no structured result. */
  structured: any;
  /** Whether the tool ran and reported an error. */
  isError: boolean;
}

/** The tools that the agent may call, sorted by name. A server that does not respond is left out. */
export function tools(): Tool[];
/**
 * Calls the tool `SERVER/TOOL` with an object or its JSON text. Needs a right `tool SERVER/TOOL`. Throws `Invalid` if the
 * arguments do not match the schema. Of all errors, only `Failed` means that the tool may have run.
 */
export function callTool(name: string, values?: object | string): ToolResult;

/** A tool of `tools()`, or one that the program implements. Without a schema it takes any object. */
export type OfferedTool = Pick<Tool, 'name'> & Partial<Tool>;

/** A call that a model requests. The program decides whether to make it. */
export interface ToolCall {
  id: string;
  name: string;
  /** JSON as the model wrote it, so it may be malformed. */
  arguments: string;
}

export interface Turn {
  role: 'system' | 'user' | 'assistant' | 'tool';
  text: string;
  /** Of a `user` turn: URLs such as `data:image/png;base64,…`. */
  images?: readonly string[];
  /** Of an `assistant` turn. */
  toolCalls?: ToolCall[];
  /** Of a `tool` turn: the call whose result `text` is. */
  toolCallId?: string;
}

export interface PromptOptions {
  /** The text of a `system` turn before all others. */
  system?: string;
  /** The tools that the model may request. */
  tools?: readonly OfferedTool[];
  /** The default and the maximum is the model's setting. */
  maxTokens?: number;
  temperature?: number;
  /** `auto`, `none`, `required`, or the name of the tool that the model must request. */
  toolChoice?: string;
  /** The JSON Schema of the completion's text. */
  schema?: object;
}

export interface Completion {
  text: string;
  toolCalls: ToolCall[];
  /** `end`, `length`, `tool-calls`, or the provider's own word. */
  stopReason: string;
  inputTokens: number;
  outputTokens: number;
  /** The completion as an `assistant` turn of the next prompt. */
  turn: Turn;
}

/** The pieces of a completion's text. Leaving the loop over them closes the stream, and so does the end of the reaction. */
export interface Stream extends Iterable<string> {
  /** The whole completion. Throws unless all pieces were read. */
  readonly completion: Completion;
  /** Ends the stream, if it is open. At most 16 streams and requests are open at a time. */
  close(): void;
}

/**
 * The completion of a text, which is one `user` turn, or of turns. Throws `ModelError` if the call fails. Needs the right
 * `model NAME`, and a build with `caxton-build --models`.
 */
export function complete(model: string, prompt: string | readonly Turn[], options?: PromptOptions): Completion;
/** As `complete`, but gives the text while the model writes it. Reading a piece may throw `ModelError` too. */
export function stream(model: string, prompt: string | readonly Turn[], options?: PromptOptions): Stream;
/** A vector for each of 1 to 2,048 texts. Rights and errors are those of `complete`. */
export function embed(model: string, texts: readonly string[], options?: { dimensions?: number }): number[][];

/**
 * The turn that gives a model the result of its call: the text, or else the structured result as JSON. An error starts
 * with `error: `.
 */
export function toolTurn(call: ToolCall, result: string | ToolResult): Turn;
/**
 * Makes a call that a model requested and returns its `toolTurn`. `Invalid`, `NotFound` and `Denied` become the text of the
 * turn, so that the model can correct its call. It calls **any** tool that the agent's rights allow, offered or not.
 */
export function runToolCall(call: ToolCall): Turn;

/**
 * Streams a part of the reply at once to the operator who sent the message being handled. For any other sender it is
 * dropped. Needs a build with `caxton-build --parts`.
 */
export function sendPart(content: Content, options?: ContentOptions): void;

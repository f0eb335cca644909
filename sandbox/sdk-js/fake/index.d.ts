import type {
  BodyOptions,
  CallError,
  Content,
  FetchError,
  HttpContent,
  Message,
  ModelError,
  Narrowing,
  Outgoing,
  Performative,
  Program,
  QueryResult,
  Received,
  Returned,
  Timer,
  Tool,
  ToolCall,
  ToolResult,
  Turn,
} from '../index.js';

/** A message as a node delivers it: durable, unless it is a `query` or has another `delivery`. */
export function message(
  content?: Content,
  performative?: Performative,
  fields?: Partial<Omit<Received, 'content' | 'performative'>>,
): Message;

/** The message of a schedule for a time, by default the present. */
export function schedule(name: string, time?: Date): Message;

/** A subscriber's copy of a publication. */
export function publication(
  topic: string,
  content?: Content,
  fields?: Partial<Omit<Received, 'content' | 'performative' | 'replyWith'>>,
): Message;

type AsyncProgram = Program<Returned | PromiseLike<Returned>>;

/** The content of an `inform`, an error, or messages among which is `request.reply(…)`. Without a reply: `no-reply`. */
export type Response = Content | CallError | Returned;

/**
 * A response, or a function that returns it or throws a `CallError`. Any other error of the contract is `agent-error`. The
 * function runs inside the reaction that asks; `(request) => other.deliver(program, request)` gives it a node of its own.
 */
export type Responder = Content | CallError | ((request: Message) => Response);

export interface HttpRequest extends HttpContent {
  method: string;
  url: string;
  /** Milliseconds. */
  timeout: number | undefined;
  followRedirects: boolean;
}

/** A body, or the fields of a response. The default status is 200. */
export type ScriptedResponse = Content | (BodyOptions & { status?: number });

/** A function receives the request as a server does: with the values of secrets in place of their placeholders. */
export type FetchResponder = ScriptedResponse | FetchError | ((request: HttpRequest) => ScriptedResponse | FetchError);

/** A text, or the fields of a result. `text` is one text block, unless `content` is given. */
export type ScriptedResult = string | Partial<ToolResult>;

/** The rows of a statement, the number of those that it has changed, or both. */
export type ScriptedRows = object[] | number | QueryResult;

/** An error is one of the contract, such as `Failed`. A function receives the parsed arguments. */
export type ToolResponder = ScriptedResult | Error | ((values: any) => ScriptedResult | Error);

/** A prompt as a model receives it: `system` is its first turn. */
export interface Prompt {
  model: string;
  turns: (Turn & { toolCalls: ToolCall[] })[];
  tools: Tool[];
  maxTokens: number | undefined;
  temperature: number | undefined;
  toolChoice?: string;
  schema?: object;
}

/** A text, or the fields of a completion. By default a word is one piece of a stream, and one token. */
export type ScriptedCompletion =
  | string
  | {
      text?: string;
      /** In place of `text`: the pieces of a stream. An error among them ends it. */
      pieces?: (string | ModelError)[];
      toolCalls?: { name: string; arguments?: object | string; id?: string }[];
      stopReason?: string;
      inputTokens?: number;
      outputTokens?: number;
    };

export type PromptResponder = ScriptedCompletion | ModelError | ((prompt: Prompt) => ScriptedCompletion | ModelError);

/**
 * A recorded call about authority, or `send` for each message, requests and returned ones included. A message carries the
 * authority that the calls before it chose.
 */
export interface Call {
  name: 'narrow' | 'delegate' | 'actForSender' | 'send';
  receiver?: string;
  limits?: Omit<Narrowing, 'expiresIn'> & { expiresInMs?: number };
}

export interface NodeOptions {
  /** The agents that `find` returns, by service. */
  services?: Record<string, string[]>;
  /** The agent's environment variables. */
  environment?: Record<string, string>;
  /** The protocols that the agent declares. */
  protocols?: ('request' | 'query' | 'contract-net')[];
  /** The topics of the deployment. */
  topics?: string[];
  /** The start of the clock for timers. The default is the present. */
  now?: Date;
  /** The default is `true`, as on a node. Without a journal no message is a run, and the fake has lower limits. */
  journal?: boolean;
  /** Denies a call by throwing `Denied`. */
  rule?: (call: Call) => void;
}

/** An entity of the agent. */
export interface Entity {
  /** Its keys. A test may set them. */
  kv: Map<string, Uint8Array>;
  /** Its timers, sorted by name. */
  readonly timers: Timer[];
  /** Its topics, sorted. Those of the deployment belong only to the agent itself. */
  readonly subscriptions: string[];
}

/** A node with one agent in memory. */
export class Node {
  constructor(options?: NodeOptions);
  /** The agent's keys. A test may set them. */
  kv: Map<string, Uint8Array>;
  /** The existing entities by id. A message with the receiver `acme/agent/ID` creates one. */
  readonly entities: ReadonlyMap<string, Entity>;
  /** An entity, which is created if it does not exist. */
  entity(id: string): Entity;
  /** All lines of the agent's log: `info: text`. */
  log: string[];
  /** The messages of all reactions. */
  sent: Outgoing[];
  /** The messages that the node refused because they are illegal in their conversation. */
  refused: { message: Outgoing; reason: string }[];
  /** The calls of the last reaction about authority, including denied ones. */
  calls: Call[];
  /** The requests of `ask` in all reactions, failed ones included. A request with a stored reply is not sent again. */
  asked: Outgoing[];
  /** The requests of `fetch` in all reactions, denied ones included. They have placeholders, and omit redirects. */
  readonly fetched: HttpRequest[];
  /** The calls of tools in all reactions, denied ones included. The arguments are text unless they are a JSON object. */
  readonly calledTools: { name: string; arguments: any }[];
  /** The prompts of `complete` and `stream` in all reactions, denied ones included. */
  readonly prompted: Prompt[];
  /** The parts of `sendPart` in all reactions. As on a node, they are dropped unless the sender is `operator:NAME`. */
  readonly sentParts: Outgoing[];
  /** The messages of `sent` whose receiver is `topic:NAME`. */
  readonly published: Outgoing[];
  /** The subscribed topics with those of the deployment, sorted. */
  readonly subscriptions: string[];
  /** The timers that are set, sorted by name. */
  readonly timers: Timer[];
  /** The clock for timers. `advance` and waits for tasks move it; `Date` does not follow it. */
  readonly now: Date;
  /** Scripts the replies of a receiver and its entities to `ask`. Any other receiver is an `unknown-receiver`. */
  onAsk(receiver: string, responder: Responder): void;
  /**
   * Scripts the responses to the requests that match a pattern, written as in a right: `GET,POST https://api.example.com/v1/*`.
   * Without methods or a path it matches all, and it ignores the query. The responders answer in order, and the last one
   * repeats. The latest matching pattern wins; a request that matches none is `denied`.
   */
  onFetch(pattern: string, ...responders: FetchResponder[]): void;
  /**
   * Grants a secret; any other is `Denied`. Its placeholder is replaced only in requests to `hosts`, and there only in
   * `headers`, by default `authorization`, `x-api-key` and `api-key`, and with `body` in the body. A request with it
   * anywhere else is `denied`. A host is a name or `*.name`, with `https://` and the scheme's port unless it has others.
   * In its responses, a value of 8 bytes or more becomes `[masked]`. `allowRaw` is the right `secret NAME`.
   */
  setSecret(
    name: string,
    value: Content,
    options?: { hosts?: string[]; headers?: string[]; body?: boolean; allowRaw?: boolean },
  ): void;
  /** Scripts the tool `SERVER/TOOL`; any other is `Denied`. Of the schema, only `required` is enforced. */
  onTool(name: string, responder: ToolResponder, options?: Partial<Omit<Tool, 'name'>>): void;
  /** Scripts a database with a function of each statement and its parameters. It can throw `DatabaseError`. */
  onSql(database: string, responder: (sql: string, parameters: any[]) => ScriptedRows): void;
  /** Scripts the named statement `DATABASE/STATEMENT` with a function of its arguments. */
  onStatement(name: string, responder: (values: any) => ScriptedRows): void;
  /** Scripts a database with a function of each command's words. */
  onRedis(database: string, responder: (words: any[]) => unknown): void;
  /** Scripts a model; any other is `denied`. The responders answer in order, and the last one repeats. */
  onPrompt(model: string, ...responders: PromptResponder[]): void;
  /** Gives a model a vector for each text. */
  onEmbed(model: string, embed: (text: string) => number[]): void;
  /** Resolves the promise with this name in each run, `after` milliseconds from its start. */
  onPromise(name: string, content?: Content, options?: { after?: number }): void;
  /**
   * Cancels the next run at this wait for a task, counted from 1. `all` waits once for each task, and blocking calls do not
   * count.
   */
  cancelAtWait(number: number): void;
  /** The existing keys, sorted. */
  keys(): string[];
  /**
   * Runs one reaction and returns its messages. An exception of the agent undoes its writes and is thrown. It also ends
   * the conversation with the sender, unless a node would retry the message. With `delegated` the agent may act for the
   * sender. This and the next three methods return a promise if the program uses promises.
   */
  deliver(program: Program, message: Message, options?: { delegated?: boolean }): Outgoing[];
  deliver(program: AsyncProgram, message: Message, options?: { delegated?: boolean }): Promise<Outgoing[]>;
  /**
   * Repeats the last durable message that a node would retry or keep as a dead letter, as `deliver` does for an equal
   * message. The agent receives the stored replies to its durable requests. Throws `Diverged` if it asks something
   * else, or less.
   */
  redeliver(program: Program): Outgoing[];
  redeliver(program: AsyncProgram): Promise<Outgoing[]>;
  /**
   * Moves the clock by milliseconds, delivers the due timers in order, and returns the messages of their reactions. An
   * exception stops the clock at its timer, which stays set if a node would retry it.
   */
  advance(duration: number, program: Program): Outgoing[];
  advance(duration: number, program: AsyncProgram): Promise<Outgoing[]>;
  /**
   * Runs all steps of the migration from a format on a copy of the keys, and returns their number. An exception changes
   * nothing. If the module exports `stateFormat`, pass the module: `import * as agent from './agent.js'`.
   */
  migrate(program: { migrate(...values: any[]): Promise<unknown> }, from: number): Promise<number>;
  migrate(program: AsyncProgram, from: number): number;
}

/** The message is illegal in its conversation. A node refuses it, and the agent does not receive it. */
export class Refused extends Error {}

/** A repeated reaction made other calls than the stored ones. On a node the message becomes a dead letter `diverged`. */
export class Diverged extends Error {}

/** The program waits only for promises that the test does not resolve. */
export class Stuck extends Error {}

import type {
  CallError,
  Content,
  Message,
  Narrowing,
  Outgoing,
  Performative,
  Program,
  Received,
  Returned,
  Timer,
} from '../index.js';

/** A message as a node delivers it. */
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

/** The content of an `inform`, an error, or messages among which is `request.reply(…)`. Without a reply: `no-reply`. */
export type Response = Content | CallError | Returned;

/**
 * A response, or a function that returns it or throws a `CallError`. Any other error of the contract is `agent-error`. The
 * function runs inside the reaction that asks; `(request) => other.deliver(program, request)` gives it a node of its own.
 */
export type Responder = Content | CallError | ((request: Message) => Response);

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
  /** Denies a call by throwing `Denied`. */
  rule?: (call: Call) => void;
}

/** A node with one agent in memory. */
export class Node {
  constructor(options?: NodeOptions);
  /** The agent's keys. A test may set them. */
  kv: Map<string, Uint8Array>;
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
  /** The messages of `sent` whose receiver is `topic:NAME`. */
  readonly published: Outgoing[];
  /** The subscribed topics with those of the deployment, sorted. */
  readonly subscriptions: string[];
  /** The timers that are set, sorted by name. */
  readonly timers: Timer[];
  /** The clock for timers. Only `advance` moves it, and `Date` does not follow it. */
  readonly now: Date;
  /** Scripts the replies of a receiver to `ask`. Any other receiver is an `unknown-receiver`. */
  onAsk(receiver: string, responder: Responder): void;
  /** The existing keys, sorted. */
  keys(): string[];
  /**
   * Runs one reaction and returns its messages. An exception of the agent undoes its writes and is thrown. It also ends
   * the conversation with the sender, unless a node would retry the message. With `delegated` the agent may act for the
   * sender.
   */
  deliver(program: Program, message: Message, options?: { delegated?: boolean }): Outgoing[];
  /**
   * Repeats the last durable message that a node would retry or keep as a dead letter, as `deliver` does for an equal
   * message. The agent receives the stored replies to its durable requests. Throws `Diverged` if it asks something
   * else, or less.
   */
  redeliver(program: Program): Outgoing[];
  /**
   * Moves the clock by milliseconds, delivers the due timers in order, and returns the messages of their reactions. An
   * exception stops the clock at its timer, which stays set if a node would retry it.
   */
  advance(duration: number, program: Program): Outgoing[];
  /**
   * Runs all steps of the migration from a format on a copy of the keys, and returns their number. An exception changes
   * nothing. If the module exports `stateFormat`, pass the module: `import * as agent from './agent.js'`.
   */
  migrate(program: Program, from: number): number;
}

/** The message is illegal in its conversation. A node refuses it, and the agent does not receive it. */
export class Refused extends Error {}

/** A repeated reaction made other calls than the stored ones. On a node the message becomes a dead letter `diverged`. */
export class Diverged extends Error {}

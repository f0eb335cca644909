export * from './databases.js';
export * from './external.js';
export * as tasks from './tasks.js';

/** Speech acts after FIPA SC00037J. */
export type Performative =
  | 'request'
  | 'query'
  | 'inform'
  | 'propose'
  | 'accept-proposal'
  | 'reject-proposal'
  | 'cfp'
  | 'agree'
  | 'refuse'
  | 'failure'
  | 'not-understood'
  | 'subscribe'
  | 'cancel';

/** At most once: may be lost when a node fails. At least once: durable, and its effect is applied once. */
export type Delivery = 'at-most-once' | 'at-least-once';

/** Text is sent and stored as UTF-8. */
export type Content = string | Uint8Array;

/** The fields of a received message. */
export interface Received {
  id: string;
  performative: Performative;
  /** `tenant/agent`, `tenant/agent/ID`, `operator:name`, or `node` for an answer of the node itself. */
  sender: string;
  receiver: string;
  conversationId: string;
  protocol?: string;
  replyWith?: string;
  inReplyTo?: string;
  /** Milliseconds since the Unix epoch. */
  replyBy?: number;
  contentType: string;
  content: Uint8Array;
  delivery: Delivery;
}

export interface ContentOptions {
  /** The default is `text/plain`. */
  contentType?: string;
}

export interface ReplyOptions extends ContentOptions {
  /** A reply has the protocol of its message by default. `none` for no protocol, also where one would be inherited. */
  protocol?: 'request' | 'query' | 'contract-net' | 'none';
  /** The mark that the answer must carry in `inReplyTo`. */
  replyWith?: string;
  /**
   * The timeout for an answer in milliseconds, at most a year. If the agent declares the conversation's protocol and no
   * answer arrives, the node sends it a `failure` whose content has the `error` `no-reply`. `ask` throws a
   * `CallError` of that kind instead.
   */
  replyWithin?: number;
  /** The default is the delivery of the message being handled. */
  delivery?: Delivery;
}

export interface OutgoingOptions extends ReplyOptions {
  /** The default is the conversation of the message being handled. */
  conversationId?: string;
  /** The `replyToken` of the answered message. An answer to an earlier message needs it. */
  inReplyTo?: string;
}

/** A message to send. The node fills in what is `undefined`. */
export class Outgoing {
  /** `receiver` is `agent` (same tenant), `tenant/agent[/ID]`, `topic:NAME`, or the sender of a received message. */
  constructor(performative: Performative, receiver: string, content?: Content, options?: OutgoingOptions);
  performative: Performative;
  receiver: string;
  content: Uint8Array;
  contentType: string;
  conversationId?: string;
  protocol?: string;
  replyWith?: string;
  inReplyTo?: string;
  replyBy?: number;
  delivery?: Delivery;
  /** The content as text. */
  readonly text: string;
}

/** A received message. The node has set `id` and `sender`. */
export interface Message extends Received {}
export class Message {
  constructor(fields: Received);
  /** The content as text. Bytes that are not UTF-8 become replacement characters. */
  readonly text: string;
  /** The value for an answer's `inReplyTo`: the message's `replyWith`, or its id. */
  readonly replyToken: string;
  /** Whether the performative is an answer and not a request. */
  readonly isAnswer: boolean;
  /** The name of the timer that this message delivers. Only if the sender is `node`. */
  readonly timer: string | undefined;
  /** The name of the schedule that this message delivers; the text is its time in RFC 3339. Only if the sender is `node`. */
  readonly schedule: string | undefined;
  /** The topic of a publication. The sender is the publisher. */
  readonly topic: string | undefined;
  /** The id of the entity that receives this message: `alice` for `acme/chat/alice`. */
  readonly entity: string | undefined;
  /** The id of the sender, if it is an entity. Entities of different agents and tenants can have the same id. */
  readonly senderEntity: string | undefined;
  /**
   * The address `tenant/agent/ID`. `agent` is a name in the receiver's tenant, `tenant/agent`, or the address of another
   * entity of that agent. The node checks the id when a message is sent.
   */
  entityAddress(agent: string, id: string): string;
  /** One part of the reply. Parts leave with their reaction, in order; an ordinary `reply` ends them. */
  part(content: Content, options?: ContentOptions): Outgoing;
  /** An answer to the sender in the same conversation. */
  reply(performative: Performative, content?: Content, options?: ReplyOptions): Outgoing;
  /**
   * `not-understood` with the reason. Empty if the message is itself an error or comes from the node, so that two agents
   * do not answer each other without end.
   */
  notUnderstood(reason: string): Outgoing[];
  /** A separate conversation that belongs to this one, see `subConversation`. */
  subConversation(part: string): string;
}

/**
 * The id of a conversation that belongs to another one. The same arguments always give the same id, in every language,
 * so that a repeated reaction continues the conversation it began. Ids are distinct, but not secure.
 */
export function subConversation(parent: string, part: string): string;

export type Returned = Outgoing | Outgoing[] | undefined | void;

/** An agent: the default export of its module. An `async` one is a `Handler<Promise<Returned>>`. */
export type Handler<Result = Returned> = (((message: Message) => Result) | { handle(message: Message): Result }) &
  Versioned;

/** A handler, or the module that exports it by default. */
export type Program<Result = Returned> = Handler<Result> | ({ default: Handler<Result> } & Versioned);

/** The format of an agent's keys: two exports of its module, or two properties of its handler. */
export interface Versioned {
  /** The default is 1. A deployment with a higher format than the stored one calls `migrate`. */
  stateFormat?: number;
  migrate?: Migrate;
}

/**
 * One step of a migration from the stored format. It may change only keys, within the limits of one reaction. It returns
 * nothing when it is done, or a cursor of 1 to 1,024 bytes, which the next step receives.
 */
export type Migrate = (from: number, cursor: string | undefined) => Cursor | Promise<Cursor>;
type Cursor = string | undefined | null | void;

/** The content type of health probes. The SDK answers them before the agent is called. */
export const HEALTH_CONTENT_TYPE: string;

/** Queues a message and returns its id. Most programs return their messages instead. */
export function send(message: Outgoing): string;

/**
 * Sends a `request` to an agent at once and waits for its reply: its first answer that is not `agree`, also `refuse` or
 * `failure`. Throws `CallError` if there is none. The request stands if the reaction fails. A repeated durable reaction
 * receives the same replies and must ask the same, so it may use the time or random numbers only with a journal.
 */
export function ask(receiver: string, content?: Content, options?: OutgoingOptions): Message;
/** The same with any performative. */
export function ask(request: Outgoing): Message;

/**
 * Deletes this entity with its keys, timers and conversations when the reaction succeeds. The reaction's messages are
 * sent, and a later message creates the entity again. Throws `Invalid` if the program does not run as an entity.
 */
export function deleteEntity(): void;

/** A timer that is set. */
export interface Timer {
  name: string;
  due: Date;
}

/**
 * Sets a durable timer that is due `delay` milliseconds after the reaction, in place of one with the same name. A name has
 * 1 to 100 bytes without control characters. The timer arrives as a message, see `Message.timer`.
 */
export function after(delay: number, name: string, content?: Content, options?: ContentOptions): void;
/** As `after`, for a date or milliseconds since the Unix epoch. A past time is due at once. */
export function at(time: Date | number, name: string, content?: Content, options?: ContentOptions): void;
/** Cancels a timer and returns whether it existed. */
export function cancelTimer(name: string): boolean;
/** All timers whose names have a prefix, in byte order, without a limit. */
export function timers(prefix?: string): Timer[];

/** Queues an `inform` for all subscribers of a topic of the tenant, and returns its id. */
export function publish(topic: string, content?: Content, options?: ContentOptions & { delivery?: Delivery }): string;
/** Subscribes durably, to 64 topics at most. A name has 1 to 64 of `a-z 0-9 . _ -`, the first a letter or digit. */
export function subscribe(topic: string): void;
/** Ends a subscription, if it exists. Throws `Invalid` for a topic of the deployment. */
export function unsubscribe(topic: string): void;

/** Running agents of the same tenant that offer a service, sorted. */
export function find(service: string): string[];

/** Durable keys, by default of up to 256 bytes with values of up to 8 MiB. A reaction reads its own writes. */
export const kv: {
  get(key: string): Uint8Array | undefined;
  set(key: string, value: Content): void;
  /** Removes a key, if it exists. */
  delete(key: string): void;
  /** All keys with a prefix, in byte order, without a limit. */
  keys(prefix?: string): string[];
  /** Up to `limit` of them (1,000 at most) after the key `after`: one step of a migration. */
  page(prefix: string, after: string | undefined, limit: number): string[];
};

/** The agent's log. */
export const log: Record<'debug' | 'info' | 'warn' | 'error', (text: unknown) => void>;

/** The environment variables of the deployment. */
export const env: Readonly<Record<string, string | undefined>>;

/** The limits of a narrowed authority. An omitted field leaves its limit unchanged. */
export interface Narrowing {
  /** The remaining rights, written as in a deployment: `send acme/printer`. 32 at most. */
  rights?: string[];
  /** The lifetime in milliseconds, which the node rounds up to a whole second. */
  expiresIn?: number;
  performatives?: Performative[];
  maxMessageBytes?: number;
  /** Only in the conversation being handled. */
  conversationOnly?: boolean;
}

/**
 * The agent's authority. Each call applies to messages sent after it, returned ones included, until the reaction ends.
 * None adds rights. A program that uses it is built with `caxton-build --authority`.
 */
export const authority: {
  /** Narrows the authority that later messages carry. */
  narrow(limits: Narrowing): void;
  /**
   * Delegates a part of this agent's authority with later messages to `receiver`, an agent of the same tenant. An empty
   * `limits` delegates **all** rights.
   */
  delegate(receiver: string, limits: Narrowing): void;
  /** Later messages carry the authority that the sender of the message being handled delegated. */
  actForSender(): void;
};

/** Text as UTF-8. */
export function encode(text: string): Uint8Array;
/** UTF-8 as text; `undefined` is an empty text. Wrong bytes become replacement characters. */
export function decode(bytes?: Uint8Array): string;

/** An error of the contract. It undoes the reaction, and the sender receives `failure`. */
declare class ContractError extends Error {}
/** No right allows it. The text names the missing right. */
export class Denied extends ContractError {}
/** The named thing does not exist. */
export class NotFound extends ContractError {}
/** A limit of size or number was exceeded. */
export class Quota extends ContractError {}
/** The message or the argument is wrong. The sender receives `not-understood`. */
export class Invalid extends ContractError {}
/** Any other failure. */
export class Failed extends ContractError {}
/** A call has no reply. If it is not caught, the sender receives `failure` with `KIND: REASON`. */
export class CallError extends Failed {
  constructor(kind: string, reason?: string);
  /**
   * After `no-reply`, `unreachable` and `reply-refused` the request may have been handled, or may still be. After all
   * others it has no effect: `cycle`, `too-deep`, `denied`, `not-accepted`, `unknown-receiver`, `stopped`, `busy`,
   * `too-large`, `quota`, `invalid`, or the fault of the receiver, such as `agent-error` or `trap`.
   */
  kind: string;
  reason: string;
}
/** An HTTP request has no response. If it is not caught, the sender receives `failure` with `KIND: REASON`. */
export class FetchError extends Failed {
  constructor(kind: string, reason?: string);
  /**
   * After `denied`, `invalid`, `not-found`, `quota`, `busy` and `unreachable` the request was not sent, unless the reason
   * names a redirect. After `no-reply`, `too-large` and `failed` it may have had an effect.
   */
  kind: string;
  reason: string;
}
/** A prompt has no completion. If it is not caught, the sender receives `failure` with `KIND: REASON`. */
export class ModelError extends Failed {
  constructor(kind: string, reason?: string);
  /** As for `FetchError`. `quota`: a budget is used up. `busy` and `failed` are also for errors of the provider. */
  kind: string;
  reason: string;
}

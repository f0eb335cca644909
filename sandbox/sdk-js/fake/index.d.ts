import type { Content, Message, Narrowing, Outgoing, Performative, Program, Received } from '../index.js';

/** A message as a node delivers it. */
export function message(
  content?: Content,
  performative?: Performative,
  fields?: Partial<Omit<Received, 'content' | 'performative'>>,
): Message;

/**
 * A recorded call about authority, or `send` for each message, returned ones included. A message carries the authority that
 * the calls before it chose.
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
  /** The existing keys, sorted. */
  keys(): string[];
  /**
   * Runs one reaction and returns its messages. An exception of the agent undoes its writes and is thrown. It also ends
   * the conversation with the sender, unless a node would retry the message. With `delegated` the agent may act for the
   * sender.
   */
  deliver(program: Program, message: Message, options?: { delegated?: boolean }): Outgoing[];
}

/** The message is illegal in its conversation. A node refuses it, and the agent does not receive it. */
export class Refused extends Error {}

// The tenant's databases of PostgreSQL and Redis. The node holds their passwords and connections.

import { Failed } from './index.js';

/** An array is one of PostgreSQL, and another object is JSON. */
export type Parameter = string | number | bigint | boolean | null | Date | Uint8Array | readonly Parameter[] | object;
/** The name of a command of Redis, or an argument. */
export type Word = string | number | bigint | Uint8Array;

export interface Statement {
  sql: string;
  parameters?: readonly Parameter[];
  /** The transaction is rolled back unless it returns or changes so many rows. */
  expectRows?: number;
}

export interface QueryResult<Row = Record<string, any>> {
  rows: Row[];
  /** The rows that it has returned or changed. */
  count: number;
}

/** The server has refused a statement, and its transaction has no effect; or a command, and those before it stand. */
export class DatabaseError extends Failed {
  constructor(code: string, reason?: string);
  /** An SQLSTATE such as `23505`, `unexpected-rows`, or the first word of an error of Redis. */
  readonly code: string;
  readonly reason: string;
}

/**
 * A database that an operator has added. Needs the right `database NAME`. A call stands if the reaction fails. If a
 * repeated reaction makes the same write again, it gets the first result.
 */
export class Database {
  constructor(name: string);
  readonly name: string;
  /** Runs one statement with the parameters `$1`, `$2` and so on. */
  query<Row = Record<string, any>>(sql: string, ...parameters: Parameter[]): QueryResult<Row>;
  /** Runs the statements in this order, and commits all or none. */
  transaction(...statements: Statement[]): QueryResult[];
  /** Runs a named statement. The right `database NAME/STATEMENT` is enough. */
  call<Row = Record<string, any>>(statement: string, values?: Record<string, Parameter>): QueryResult<Row>;
  /** Sends a command to Redis. A value in the reply is a `Uint8Array` if it is not UTF-8. */
  command(...words: Word[]): any;
  /** Sends commands that no other client interrupts. The first error ends them. */
  commands(...commands: Word[][]): any[];
}

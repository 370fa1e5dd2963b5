import { rejectUnknown } from "./checks";
import { type Query, schemaOf, type SchemaOption, type Statement } from "./database";
import { enqueueBatch, enqueueOne } from "./enqueue";
import { accept, acceptOnMySql, type InboxEntry } from "./inbox";
import * as mysql from "./mysql";
import { encode, type MessageOptions, type OutgoingMessage } from "./outgoing";
import { type EnqueuedMessage, lastSeq, messagesAfter, type Table } from "./testing";

export interface CallOptions extends SchemaOption {
  /** Allows the call outside a transaction, where the messages commit by themselves. */
  allowAutocommit?: boolean | undefined;
}

/** The functions that each database module exports. `Tx` is that library's transaction. */
export interface Operations<Tx> {
  /** Enqueues a message in `tx` and returns its ID. The relay publishes it after the commit. */
  enqueue: (
    tx: Tx,
    topic: string,
    payload: unknown,
    options?: MessageOptions & CallOptions,
  ) => Promise<string>;
  /** Enqueues messages in `tx` with one statement and returns their IDs in the same order. */
  enqueueMany: (
    tx: Tx,
    messages: Iterable<OutgoingMessage>,
    options?: CallOptions,
  ) => Promise<string[]>;
  /** Records a message in the inbox in `tx`. Returns false if it has been applied already. */
  accept: (tx: Tx, entry: InboxEntry) => Promise<boolean>;
  /** For tests: returns a mark for `enqueuedSince`. Needs no transaction. */
  markOutbox: (connection: Tx, options?: SchemaOption) => Promise<bigint>;
  /** For tests: returns the messages after `mark` that `connection` can see, oldest first. */
  enqueuedSince: (
    connection: Tx,
    mark: bigint,
    options?: SchemaOption,
  ) => Promise<EnqueuedMessage[]>;
}

/** What differs between database libraries. */
interface Driver<Tx> {
  query(tx: Tx, statement: Statement): Promise<unknown[]>;
  /** A boolean is not awaited, so the statement is queued before the caller's next one. */
  inTransaction(tx: Tx): boolean | Promise<boolean>;
  isMySql?(tx: Tx): boolean;
  /** Tells the user how to get a transaction. */
  hint: string;
}

export function operations<Tx>(driver: Driver<Tx>): Operations<Tx> {
  const on =
    (tx: Tx): Query =>
    (statement) =>
      driver.query(tx, statement);

  function forEnqueue(tx: Tx, allowed: boolean): Query {
    if (allowed) return on(tx);
    throw new TypeError(
      "enqueue was called outside a transaction, so the message would not commit together with " +
        `your data. Hint: ${driver.hint}, or set allowAutocommit: true`,
    );
  }

  const tableOf = (tx: Tx, options: SchemaOption): Table =>
    driver.isMySql?.(tx) ? "mysql" : schemaOf(options);

  return {
    async enqueue(tx, topic, payload, { schema, allowAutocommit, ...options } = {}) {
      const message = encode({ ...options, topic, payload });
      const allowed = allowAutocommit || driver.inTransaction(tx);
      const query = forEnqueue(tx, typeof allowed === "boolean" ? allowed : await allowed);
      if (driver.isMySql?.(tx)) return (await mysql.enqueue(query, [message]))[0] as string;
      return await enqueueOne(query, schemaOf({ schema }), message);
    },
    async enqueueMany(tx, messages, { schema, allowAutocommit, ...rest } = {}) {
      rejectUnknown(rest);
      const encoded = Array.from(messages, encode);
      const allowed = allowAutocommit || driver.inTransaction(tx);
      const query = forEnqueue(tx, typeof allowed === "boolean" ? allowed : await allowed);
      if (driver.isMySql?.(tx)) return await mysql.enqueue(query, encoded);
      return await enqueueBatch(query, schemaOf({ schema }), encoded);
    },
    async accept(tx, entry) {
      const allowed = driver.inTransaction(tx);
      if (!(typeof allowed === "boolean" ? allowed : await allowed)) {
        throw new TypeError(
          "accept was called outside a transaction, so the message would count as applied even " +
            `if its handler fails. Hint: ${driver.hint}`,
        );
      }
      if (driver.isMySql?.(tx)) return await acceptOnMySql(on(tx), entry);
      return (await accept(on(tx), entry)) !== undefined;
    },
    async markOutbox(connection, options = {}) {
      return await lastSeq(on(connection), tableOf(connection, options));
    },
    async enqueuedSince(connection, mark, options = {}) {
      return await messagesAfter(on(connection), tableOf(connection, options), mark);
    },
  };
}

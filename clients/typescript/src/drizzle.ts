/** The outbox and the inbox for Drizzle with node-postgres. */
import { sql } from "drizzle-orm";
import type { Pool, PoolClient } from "pg";
import type { Database, Statement } from "./database";
import { operations, type Operations } from "./operations";
import { tolerateIdleErrors, withClient } from "./pool";

/**
 * The part of a Drizzle database or transaction that this module uses. Drizzle's own types are not
 * named here, because its ESM and CommonJS declarations are incompatible with each other.
 */
export interface DrizzleConnection {
  execute(query: never): PromiseLike<unknown>;
}

interface DrizzleDatabase<Tx> {
  transaction<T>(
    work: (tx: Tx) => Promise<T>,
    config?: { isolationLevel: "read committed" },
  ): Promise<T>;
}

type Api = Operations<DrizzleConnection>;

const api: Api = operations({
  query,
  inTransaction: (tx) => "rollback" in tx,
  hint: "pass the tx of db.transaction(async (tx) => ...)",
});

/** Enqueues a message in the transaction and returns its ID. */
export const enqueue: Api["enqueue"] = api.enqueue;
/** Enqueues messages with one statement and returns their IDs in the same order. */
export const enqueueMany: Api["enqueueMany"] = api.enqueueMany;
/** Records a message in the inbox. Returns false if it has been applied already. */
export const accept: Api["accept"] = api.accept;
/** For tests: returns a mark for `enqueuedSince`. */
export const markOutbox: Api["markOutbox"] = api.markOutbox;
/** For tests: returns the messages that were enqueued after the mark, oldest first. */
export const enqueuedSince: Api["enqueuedSince"] = api.enqueuedSince;

/**
 * Returns a database for `consume` and `applyOnce`. Handlers receive a Drizzle transaction.
 *
 * `wrap` is `(client) => drizzle(client)`. This function borrows the connections itself, because
 * Drizzle leaks a pooled connection if BEGIN fails and does not handle its `error` event.
 */
export function database<Tx extends DrizzleConnection>(
  pool: Pool,
  wrap: (client: PoolClient) => DrizzleDatabase<Tx>,
): Database<Tx> {
  if (typeof wrap !== "function") {
    throw new TypeError("expected database(pool, (client) => drizzle(client))");
  }
  tolerateIdleErrors(pool);
  const wrapped = new WeakMap<PoolClient, DrizzleDatabase<Tx>>();
  return {
    query,
    transaction: (work) =>
      withClient(pool, (client) => {
        const db = wrapped.get(client) ?? wrap(client);
        wrapped.set(client, db);
        return db.transaction(work, { isolationLevel: "read committed" });
      }),
  };
}

async function query(tx: DrizzleConnection, { strings, values }: Statement): Promise<unknown[]> {
  const statement = sql(Object.assign([...strings], { raw: strings }), ...values);
  const result = (await tx.execute(statement as never)) as unknown[] | { rows: unknown[] };
  return Array.isArray(result) ? result : result.rows;
}

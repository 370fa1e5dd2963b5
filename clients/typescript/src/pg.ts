/** The outbox and the inbox for node-postgres. */
import type { ClientBase, Pool, PoolClient } from "pg";
import { type Database, numbered, type Statement } from "./database";
import { operations, type Operations } from "./operations";
import { throwIfLost, tolerateIdleErrors, withClient } from "./pool";

type Api = Operations<ClientBase | Pool>;

const api: Api = operations({
  query,
  inTransaction(client) {
    if ("totalCount" in client) return false;
    // Older versions of pg do not report the status.
    const status = (client as Partial<ClientBase>).getTransactionStatus?.();
    return status !== "I" && status !== null;
  },
  hint: 'pass a client on which you have awaited query("begin")',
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

/** Returns a database for `consume` and `applyOnce`. Handlers receive a client of the pool. */
export function database(pool: Pool): Database<PoolClient> {
  tolerateIdleErrors(pool);
  return {
    query,
    transaction: (work) =>
      withClient(pool, async (client) => {
        try {
          await client.query("begin isolation level read committed");
          const result = await work(client);
          await client.query("commit");
          return result;
        } catch (error) {
          // ROLLBACK fails only on a lost connection, and the first error explains more.
          await client.query("rollback").catch(() => undefined);
          throw error;
        }
      }),
  };
}

async function query(client: ClientBase | Pool, statement: Statement): Promise<unknown[]> {
  throwIfLost(client);
  return (await client.query<object>(numbered(statement), [...statement.values])).rows;
}

/** The outbox and the inbox for node-postgres. */
import type { ClientBase, Pool, PoolClient } from "pg";
import type { Database } from "./database";
import { hasEnded } from "./lease";
import { migratePostgres } from "./migrate";
import { operations, type Operations } from "./operations";
import { postgresDatabase, query } from "./pool";

type Api = Operations<ClientBase | Pool>;

const api: Api = operations({
  query,
  inTransaction(client) {
    if ("totalCount" in client || hasEnded(client)) return "no";
    // Older versions of pg do not report the status. It is null before the client has connected.
    const status = (client as Partial<ClientBase>).getTransactionStatus?.();
    if (status === null) return "no";
    const isCurrent = (client as { readyForQuery?: boolean }).readyForQuery;
    if (status === undefined || !isCurrent) return "ask";
    return status === "I" ? "no" : "yes";
  },
  hint: 'pass a client on which you have awaited query("begin")',
});

/** Enqueues a message in the transaction and returns its ID. */
export const enqueue: Api["enqueue"] = api.enqueue;
/** Enqueues messages with one statement and returns their IDs in the same order. */
export const enqueueMany: Api["enqueueMany"] = api.enqueueMany;
/** Enqueues a message unless its dedup key is taken, and returns the stored message's ID. */
export const enqueueOnce: Api["enqueueOnce"] = api.enqueueOnce;
/** Sets or replaces a named timer, and returns its message's ID. */
export const setTimer: Api["setTimer"] = api.setTimer;
/** Cancels a timer. Returns false if it has fired already, or does not exist. */
export const cancelTimer: Api["cancelTimer"] = api.cancelTimer;
/** Erases the subjects' data and returns the counts. Needs the role `outbox_operator`. */
export const erase: Api["erase"] = api.erase;
/** Records a message in the inbox. Returns false if it has been applied already. */
export const accept: Api["accept"] = api.accept;
/** For tests: returns a mark for `enqueuedSince`. */
export const markOutbox: Api["markOutbox"] = api.markOutbox;
/** For tests: returns the messages that were enqueued after the mark, oldest first. */
export const enqueuedSince: Api["enqueuedSince"] = api.enqueuedSince;
/** For tests: returns the message of a waiting timer. Its `deliverAfter` is when that is due. */
export const pendingTimer: Api["pendingTimer"] = api.pendingTimer;

/** Installs or upgrades the outbox's schema, in or outside a transaction. */
export function migrate(client: ClientBase | Pool): Promise<void> {
  return migratePostgres((script) => client.query(script));
}

/** Returns a database for `consume` and `applyOnce`. Handlers receive a client of the pool. */
export function database(pool: Pool): Database<PoolClient> {
  return postgresDatabase(pool);
}

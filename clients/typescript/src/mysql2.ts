/** The outbox and the inbox for `mysql2/promise`, on MySQL and MariaDB. */
import type { Connection, Pool, PoolConnection } from "mysql2/promise";
import { type Adapter, adapter } from "./adapter";
import type { Database } from "./database";
import { driver } from "./drivers/mysql2";

type Api = Adapter<Connection | Pool, PoolConnection>;

const api: Api = adapter(driver);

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
/** Installs or upgrades the outbox's schema. If it has to, that commits an open transaction. */
export const migrate: Api["migrate"] = api.migrate;

/**
 * Returns a database for `consume` and `applyOnce`. Handlers receive a connection of the pool.
 *
 * Tested with `mysql2` 3.0.0 to 3.27. The pool must be from `mysql2/promise`. `consume` and
 * `applyOnce` turn autocommit off while they borrow a connection.
 */
export function database(pool: Pool): Database<PoolConnection> {
  return api.database(pool);
}

/** The outbox and the inbox for `mysql2/promise`, on MySQL and MariaDB. */
import type { Connection, Pool, PoolConnection } from "mysql2/promise";
import type { Database } from "./database";
import { hasEnded } from "./lease";
import { migrateMySql } from "./migrate";
import { guardedQuery, mysqlDatabase, promised, query } from "./mysql-pool";
import { operations, type Operations } from "./operations";

type Api = Operations<Connection | Pool>;

const api: Api = operations({
  query,
  isMySql: () => true,
  inTransaction: (tx) => ("getConnection" in promised(tx) || hasEnded(tx) ? "no" : "ask"),
  guardedQuery: (tx, statement) => guardedQuery(tx, statement) ?? query(tx, statement),
  hint: "pass a connection on which you have awaited beginTransaction()",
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

/** Installs or upgrades the outbox's schema. If it has to, that commits an open transaction. */
export function migrate(connection: Connection | Pool): Promise<void> {
  return migrateMySql(connection);
}

/** Returns a database for `consume` and `applyOnce`. Handlers receive a connection of the pool. */
export function database(pool: Pool): Database<PoolConnection> {
  return mysqlDatabase(promised(pool));
}

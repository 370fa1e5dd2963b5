/** The outbox and the inbox for Kysely on PostgreSQL, MySQL and MariaDB. */
import { type Adapter, adapter } from "./adapter";
import type { Database } from "./database";
import { driver } from "./drivers/kysely";

/** A `Kysely` or its `Transaction`, whose ESM and CommonJS types are incompatible. */
export interface KyselyConnection {
  readonly isTransaction: boolean;
  withoutPlugins(): unknown;
}

type Api = Adapter<KyselyConnection>;

const api: Api = adapter<KyselyConnection>(driver);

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
/** Installs or upgrades the outbox's schema. On MySQL, that commits an open transaction. */
export const migrate: Api["migrate"] = api.migrate;

/**
 * Returns a database for `consume` and `applyOnce`. Handlers receive a Kysely transaction.
 *
 * Tested with `kysely` 0.27.6 to 0.29, on pg and mysql2. On pg, a lost connection ends the process
 * unless you call:
 *
 * ```ts
 * pool.on("error", log).on("connect", (client) => client.on("error", log));
 * ```
 *
 * The consumer cannot read this pool's size, keep a connection, or close one that a failover left
 * read-only. Canceling a statement needs a free connection, so give a handler's slow queries a pool
 * of their own. A consumer polls unless you pass it `listen`. The package does not watch Kysely's
 * savepoints, so await each before you continue.
 */
export function database<Tx extends KyselyConnection>(
  db: KyselyConnection & {
    transaction(): { execute<T>(work: (trx: Tx) => Promise<T>): Promise<T> };
  },
): Database<Tx> {
  return api.database(db) as Database<Tx>;
}

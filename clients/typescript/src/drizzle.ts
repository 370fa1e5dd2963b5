/** The outbox and the inbox for Drizzle with node-postgres or mysql2. */
import type { Pool, PoolClient } from "pg";
import { type Database, plain } from "./database";
import { clientOf, isMySql, query } from "./drizzle-query";
import { activeFake } from "./fake-switch";
import { hasEnded } from "./lease";
import { migrateMySql, migratePostgres } from "./migrate";
import { guardedQuery, mysqlDatabase, promised } from "./mysql-pool";
import { operations, type Operations } from "./operations";
import { postgresDatabase } from "./pool";
import { execute, publish, shortcuts, unchecked } from "./transaction";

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

const api: Api = operations<DrizzleConnection>({
  query,
  isMySql,
  inTransaction: (tx) => ("rollback" in tx && !hasEnded(clientOf(tx)) ? "ask" : "no"),
  outlivesTransaction: true,
  guardedQuery: (tx, statement) => guardedQuery(clientOf(tx), statement) ?? query(tx, statement),
  hint: "pass the tx of db.transaction(async (tx) => ...)",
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

/** Installs or upgrades the outbox's schema. On MySQL, that commits an open transaction. */
export async function migrate(db: DrizzleConnection): Promise<void> {
  if (activeFake()) return;
  if (isMySql(db)) return await migrateMySql(clientOf(db));
  await migratePostgres((script) => query(db, plain(script))).catch((error: unknown) => {
    // Drizzle's own error quotes the whole script.
    throw (error as Error).cause ?? error;
  });
}

/**
 * Returns a database for `consume` and `applyOnce`. Handlers receive a Drizzle transaction.
 *
 * `wrap` is `(client) => drizzle(client)`. This function borrows the connections itself, because
 * Drizzle leaks a pooled connection if BEGIN fails and does not handle its `error` event.
 */
export function database<Tx extends DrizzleConnection>(
  pool: Pool,
  wrap: (client: PoolClient) => DrizzleDatabase<Tx>,
): Database<Tx>;
/** The same for a pool of `mysql2/promise`. */
export function database<Tx extends DrizzleConnection, Connection>(
  pool: { getConnection(): Promise<Connection> },
  wrap: (connection: Connection) => DrizzleDatabase<Tx>,
): Database<Tx>;
export function database<Tx extends DrizzleConnection>(
  pool: object,
  wrap: (client: never) => DrizzleDatabase<Tx>,
): Database<Tx> {
  if (typeof wrap !== "function") {
    throw new TypeError("expected database(pool, (client) => drizzle(client))");
  }
  const inner = (
    "getConnection" in pool
      ? mysqlDatabase(promised(pool) as never)
      : postgresDatabase(pool as Pool)
  ) as Database<object>;
  const own = shortcuts(inner);
  const open = (client: object): Promise<Tx> =>
    adopt(client, wrap as (client: object) => DrizzleDatabase<Tx>);
  return publish<Tx>({
    dialect: inner.dialect ?? "postgresql",
    query,
    transaction: (work) => inner.transaction(async (client) => await work(await open(client))),
    unchecked: (work) => unchecked(inner, async (client) => await work(await open(client))),
    connectionId: (tx) => own.connectionId?.(clientOf(tx)),
    reserved: own.reserved,
    poolUsage: () => own.poolUsage?.(),
    ...(own.execute && {
      execute: (plan) =>
        execute(inner, {
          ...plan,
          work: async (client, rows) => await plan.work(await open(client), rows),
        }),
    }),
  });
}

/** Returns a Drizzle transaction for a client that is in a transaction already. */
async function adopt<Tx>(
  client: object,
  wrap: (client: object) => DrizzleDatabase<Tx>,
): Promise<Tx> {
  let opening = true;
  const send = (request: { text?: string; sql?: string }, ...rest: unknown[]): unknown => {
    if (opening && /^(begin|commit)$/.test(request.text ?? request.sql ?? "")) {
      return Promise.resolve(Object.assign([{}], { rows: [] }));
    }
    return (client as { query(...parameters: unknown[]): unknown }).query(request, ...rest);
  };
  const view = new Proxy(client, {
    get: (target, name): unknown => (name === "query" ? send : Reflect.get(target, name)),
  });
  const tx = await wrap(view).transaction((opened) => Promise.resolve(opened));
  opening = false;
  return tx;
}

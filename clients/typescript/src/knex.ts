/** The outbox and the inbox for Knex with the client `pg` or `mysql2`. */
import type { Knex } from "knex";
import type { Database, Statement } from "./database";
import { EndedTransactionError, spoilsConnection } from "./errors";
import { activeFake, unsupported } from "./fake-switch";
import { guardOnMySql, isCore, OutsideError } from "./guard";
import { migrateMySql, migratePostgres } from "./migrate";
import { rowsOf, withoutAutocommit } from "./mysql";
import { operations, type Operations } from "./operations";
import { reservedOf } from "./reserved";
import { publish } from "./transaction";

const OTHER_DATABASES: Record<string, string> = {
  sqlite3: "SQLite",
  mssql: "SQL Server",
  oracle: "Oracle",
};

type Api = Operations<Knex>;

const api: Api = operations({
  query,
  isMySql,
  inTransaction: (trx) => (trx.isTransaction === true && !isCompleted(trx) ? "ask" : "no"),
  async guardedQuery(trx, statement) {
    const connection = await (trx.client as Client).acquireConnection();
    if (isCompleted(trx)) throw new OutsideError();
    return await (isCore(connection) ? guardOnMySql(connection, statement) : query(trx, statement));
  },
  hint: "pass the trx of knex.transaction(async (trx) => ...)",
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
export async function migrate(knex: Knex): Promise<void> {
  if (activeFake()) return;
  checkSupported(knex);
  // knex.raw would take the script's question marks for placeholders.
  const client = knex.client as Client;
  const connection = await client.acquireConnection();
  try {
    if (isMySql(knex)) await migrateMySql(connection);
    else await migratePostgres((script) => connection.query(script));
  } finally {
    await client.releaseConnection(connection);
  }
}

/** Returns a database for `consume` and `applyOnce`. Handlers receive a Knex transaction. */
export function database(knex: Knex): Database<Knex.Transaction> {
  const client = knex.client as Client;
  const connections = new WeakMap<Knex.Transaction, Connection>();

  async function transaction<T>(
    connection: Connection,
    work: (trx: Knex.Transaction) => Promise<T>,
  ): Promise<T> {
    let working: Promise<T> | undefined;
    const run = async (trx: Knex.Transaction): Promise<T> => {
      connections.set(trx, connection);
      const result = await work(trx);
      if (isCompleted(trx)) throw new EndedTransactionError();
      return result;
    };
    try {
      await knex.transaction((trx) => (working = run(trx)), {
        ...(otherDatabase(knex) === undefined && { isolationLevel: "read committed" }),
        connection,
      });
    } finally {
      // Knex settles early when the callback commits or rolls back, and may replace its error.
      await working;
    }
    return await (working as Promise<T>);
  }

  return publish<Knex.Transaction>({
    dialect: isMySql(knex) ? "mysql" : "postgresql",
    query,
    connectionId: (trx) => connections.get(trx)?.threadId,
    reserved: reservedOf(client, async () => {
      const connection = await client.acquireConnection();
      return {
        query: (statement) => query(knex, statement, connection),
        release(discard) {
          if (discard) dispose(connection);
          void client.releaseConnection(connection);
        },
      };
    }),
    poolUsage() {
      const { pool } = client;
      if (!pool?.max) return undefined;
      return { size: pool.max, used: pool.numUsed(), waiting: pool.numPendingAcquires() };
    },
    async unchecked(work) {
      const connection = await client.acquireConnection();
      const destroy = (): void => dispose(connection);
      try {
        if (!isMySql(knex)) return await transaction(connection, work);
        const run = (text: string): PromiseLike<unknown> => knex.raw(text).connection(connection);
        return await withoutAutocommit({ run, destroy }, () => transaction(connection, work));
      } catch (error) {
        if (spoilsConnection(error)) destroy();
        throw error;
      } finally {
        await client.releaseConnection(connection);
      }
    },
  });
}

/** A connection of pg or mysql2. */
interface Connection {
  __knex__disposed?: unknown;
  threadId?: number;
  query(text: string): Promise<unknown>;
  destroy?(): void;
}

/** The part of `knex.client` that this module uses. Knex declares it as `any`. */
interface Client {
  dialect: string;
  /** Only Knex's own pool has `max` and the counters. */
  pool?: { max?: number; numUsed(): number; numPendingAcquires(): number };
  acquireConnection(): Promise<Connection>;
  releaseConnection(connection: Connection): Promise<void>;
}

function dispose(connection: Connection): void {
  // Knex's pool drops a connection that has this property.
  connection.__knex__disposed = "closed by commitsend";
  connection.destroy?.();
}

function isCompleted(trx: Knex): boolean {
  return (trx as { isCompleted?(): boolean }).isCompleted?.() ?? false;
}

function isMySql(knex: Knex): boolean {
  return ["mysql", "mariadb"].includes((knex.client as Client).dialect);
}

/** Returns the name of a database that has no outbox. */
function otherDatabase(knex: Knex): string | undefined {
  return OTHER_DATABASES[(knex.client as Client).dialect];
}

function checkSupported(knex: Knex): void {
  const other = otherDatabase(knex);
  if (other) throw unsupported(other);
}

async function query(
  trx: Knex,
  { strings, values }: Statement,
  connection?: Connection,
): Promise<unknown[]> {
  checkSupported(trx);
  if (isCompleted(trx)) throw new EndedTransactionError();
  const text = strings.map((part) => part.replaceAll("?", "\\?")).join("?");
  const raw = trx.raw<unknown>(text, values);
  const result: unknown = await (connection ? raw.connection(connection) : raw);
  return isMySql(trx) ? rowsOf((result as unknown[])[0]) : (result as { rows: unknown[] }).rows;
}

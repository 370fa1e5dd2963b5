/** Knex with the client `pg` or `mysql2`. */
import type { Knex } from "knex";
import type { Client as PgClient } from "pg";
import { listenerOf } from "../consumer/listener";
import type { Statement, TransactionOptions } from "../database";
import type { OwnDriver } from "../driver";
import { EndedTransactionError, spoilsConnection } from "../errors";
import { guardOnMySql, isCore, OutsideError } from "../guard";
import { rowsOf, withoutAutocommit } from "../mysql";
import { reservedOf } from "../reserved";
import { Savepoints, takeTurns } from "../savepoints";
import type { OwnDatabase } from "../transaction";
import * as mysql2 from "./mysql2";
import { connectLike, listenOn } from "./pg-listener";

const DIALECTS: Record<string, string> = {
  mysql: "mysql",
  mariadb: "mysql",
  sqlite3: "SQLite",
  mssql: "SQL Server",
  oracle: "Oracle",
};

const connections = new WeakMap<Knex.Transaction, Connection>();

export const driver: OwnDriver<Knex, Knex.Transaction> = {
  dialect,
  query,
  async transaction(knex, work, options) {
    const client = knex.client as Client;
    const connection = await client.acquireConnection();
    const destroy = (): void => dispose(connection);
    try {
      if (!isMySql(knex)) return await transaction(knex, connection, work, options);
      const run = (text: string): PromiseLike<unknown> => knex.raw(text).connection(connection);
      return await withoutAutocommit({ run, destroy }, () =>
        transaction(knex, connection, work, options),
      );
    } catch (error) {
      if (spoilsConnection(error)) destroy();
      throw error;
    } finally {
      await client.releaseConnection(connection);
    }
  },
  // knex.raw would take the script's question marks for placeholders.
  async session(knex, work) {
    const client = knex.client as Client;
    const connection = await client.acquireConnection();
    try {
      if (isMySql(knex)) await mysql2.session(connection, work);
      else await work((script) => connection.query(script).then(() => []));
    } finally {
      await client.releaseConnection(connection);
    }
  },
  shortcuts,
  inTransaction: (trx) => (trx.isTransaction === true && !isCompleted(trx) ? "ask" : "no"),
  async guardedQuery(trx, statement) {
    const connection = await (trx.client as Client).acquireConnection();
    if (isCompleted(trx)) throw new OutsideError();
    return await (isCore(connection) ? guardOnMySql(connection, statement) : query(trx, statement));
  },
  hint: "pass the trx of knex.transaction(async (trx) => ...)",
};

async function transaction<T>(
  knex: Knex,
  connection: Connection,
  work: (trx: Knex.Transaction) => Promise<T>,
  { isolation }: TransactionOptions,
): Promise<T> {
  let working: Promise<T> | undefined;
  const run = async (trx: Knex.Transaction): Promise<T> => {
    connections.set(trx, connection);
    const savepoints = new Savepoints();
    takeTurns(savepoints, trx, (handle) => Reflect.get(handle, "context") as object);
    trx.on("query", ({ sql }: { sql?: string }) => savepoints.note(sql));
    const result = await work(trx);
    if (isCompleted(trx)) throw new EndedTransactionError();
    savepoints.check();
    return result;
  };
  try {
    await knex.transaction((trx) => (working = run(trx)), {
      ...(isolation && { isolationLevel: isolation }),
      connection,
    });
  } finally {
    // Knex settles early when the callback commits or rolls back, and may replace its error.
    await working;
  }
  return await (working as Promise<T>);
}

function shortcuts(knex: Knex): Partial<OwnDatabase<Knex.Transaction>> {
  const client = knex.client as Client;
  return {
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
    // Unlike `acquireRawConnection`, the pool's factory renews credentials that have expired.
    listener: listenerOf(client, async (events) =>
      client.pool?.creator
        ? listenOn(await client.pool.creator(), events)
        : await connectLike(client.config.connectionPool, events),
    ),
    poolUsage() {
      const { pool } = client;
      if (!pool?.max) return undefined;
      return { size: pool.max, used: pool.numUsed(), waiting: pool.numPendingAcquires() };
    },
  };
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
  config: { connectionPool?: unknown };
  /** Only Knex's own pool has `max`, `creator` and the counters. */
  pool?: {
    max?: number;
    creator?(): Promise<PgClient>;
    numUsed(): number;
    numPendingAcquires(): number;
  };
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

function dialect(knex: Knex): string {
  return DIALECTS[(knex.client as Client | undefined)?.dialect ?? ""] ?? "postgresql";
}

function isMySql(knex: Knex): boolean {
  return dialect(knex) === "mysql";
}

async function query(
  trx: Knex,
  { strings, values }: Statement,
  connection?: Connection,
): Promise<unknown[]> {
  if (isCompleted(trx)) throw new EndedTransactionError();
  const text = strings.map((part) => part.replaceAll("?", "\\?")).join("?");
  const raw = trx.raw<unknown>(text, values);
  const result: unknown = await (connection ? raw.connection(connection) : raw);
  return isMySql(trx) ? rowsOf((result as unknown[])[0]) : (result as { rows: unknown[] }).rows;
}

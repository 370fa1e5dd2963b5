/** Transactions on a pool of `mysql2/promise`. */
import type { Connection, Pool, PoolConnection } from "mysql2/promise";
import type { Statement } from "../database";
import type { OwnDriver, Run } from "../driver";
import { guardOnMySql, isCore, OutsideError } from "../guard";
import { hasEnded, lend } from "../lease";
import { rowsOf, withoutAutocommit } from "../mysql";
import { reservedOf } from "../reserved";
import type { OwnDatabase, PoolUsage } from "../transaction";

export const driver: OwnDriver<Connection | Pool, PoolConnection> = {
  dialect: () => "mysql",
  query,
  async transaction(pool: Pool, work, { isolation }) {
    const connection = await pool.getConnection();
    const run = (text: string): Promise<unknown> => connection.query(text);
    try {
      return await withoutAutocommit({ run, destroy: () => connection.destroy() }, async () => {
        if (isolation) await run(`set transaction isolation level ${isolation}`);
        await run("start transaction");
        const result = await lend(connection, work);
        await run("commit");
        return result;
      });
    } finally {
      connection.release();
    }
  },
  session,
  shortcuts,
  inTransaction: (tx) => ("getConnection" in promised(tx) || hasEnded(tx) ? "no" : "ask"),
  guardedQuery: (tx, statement) => guardedQuery(tx, statement) ?? query(tx, statement),
  hint: "pass a connection on which you have awaited beginTransaction()",
};

/** A connection or pool of mysql2, with either of its APIs. */
interface MySqlHandle {
  promise?(): MySqlHandle;
  getConnection?(): Promise<MySqlHandle & { release(): void }>;
  query(options: object, values: []): Promise<[unknown, unknown]>;
}

export async function session(client: object, work: (run: Run) => Promise<void>): Promise<void> {
  const handle = (client as MySqlHandle).promise?.() ?? (client as MySqlHandle);
  const borrowed = await handle.getConnection?.();
  try {
    await work(async (sql) => {
      const options = { sql, rowsAsArray: false, nestTables: false };
      return rowsOf((await (borrowed ?? handle).query(options, []))[0]);
    });
  } finally {
    borrowed?.release();
  }
}

function shortcuts(pool: Pool): Partial<OwnDatabase<PoolConnection>> {
  promised(pool);
  return {
    connectionId: (tx) => tx.threadId,
    reserved: reservedOf((pool as { pool?: object }).pool ?? pool, async () => {
      const connection = await pool.getConnection();
      return {
        query: (statement) => query(connection, statement),
        release: (discard) => (discard ? connection.destroy() : connection.release()),
      };
    }),
    poolUsage: () => usageOf((pool as unknown as { pool?: CorePool }).pool ?? {}),
    // The procedure runs its own transaction.
    async fetch(statement) {
      const connection = await pool.getConnection();
      try {
        return await query(connection, statement);
      } catch (error) {
        connection.destroy();
        throw error;
      } finally {
        connection.release();
      }
    },
  };
}

/** mysql2 has no public counters, so each field may be missing. */
interface CorePool {
  config?: { connectionLimit?: number };
  _allConnections?: { length: number };
  _freeConnections?: { length: number };
  _connectionQueue?: { length: number };
}

export function usageOf(pool: CorePool): PoolUsage {
  return {
    size: pool.config?.connectionLimit ?? 0,
    used: (pool._allConnections?.length ?? 0) - (pool._freeConnections?.length ?? 0),
    waiting: pool._connectionQueue?.length ?? 0,
  };
}

function promised<T extends object>(connection: T): T {
  if (!("promise" in connection)) return connection;
  throw new TypeError("expected the promise API of mysql2. Hint: pass the result of .promise()");
}

export async function query(
  connection: Connection | Pool,
  statement: Statement,
): Promise<unknown[]> {
  const options = { sql: statement.strings.join("?"), rowsAsArray: false, nestTables: false };
  const [result] = await promised(connection).query(options, [...statement.values]);
  return rowsOf(result);
}

/** Returns `undefined` if `tx` is not a connection of `mysql2/promise`. */
export function guardedQuery(tx: object, statement: Statement): Promise<unknown[]> | undefined {
  if (hasEnded(tx)) throw new OutsideError();
  const { connection } = tx as { connection?: object };
  return isCore(connection) ? guardOnMySql(connection, statement) : undefined;
}

/** Transactions on a pool of `mysql2/promise`. */
import type { Connection, Pool, PoolConnection } from "mysql2/promise";
import type { Database, Statement } from "./database";
import { guardOnMySql, isCore, OutsideError } from "./guard";
import { hasEnded, lend } from "./lease";
import { rowsOf, withoutAutocommit } from "./mysql";
import { reservedOf } from "./reserved";
import { type PoolUsage, publish } from "./transaction";

export function mysqlDatabase(pool: Pool): Database<PoolConnection> {
  return publish<PoolConnection>({
    dialect: "mysql",
    query,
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
    async unchecked(work) {
      const connection = await pool.getConnection();
      const run = (text: string): Promise<unknown> => connection.query(text);
      try {
        return await withoutAutocommit({ run, destroy: () => connection.destroy() }, async () => {
          await run("set transaction isolation level read committed");
          await run("start transaction");
          const result = await lend(connection, work);
          await run("commit");
          return result;
        });
      } finally {
        connection.release();
      }
    },
  });
}

/** mysql2 has no public counters, so each field may be missing. */
interface CorePool {
  config?: { connectionLimit?: number };
  _allConnections?: { length: number };
  _freeConnections?: { length: number };
  _connectionQueue?: { length: number };
}

function usageOf(pool: CorePool): PoolUsage {
  return {
    size: pool.config?.connectionLimit ?? 0,
    used: (pool._allConnections?.length ?? 0) - (pool._freeConnections?.length ?? 0),
    waiting: pool._connectionQueue?.length ?? 0,
  };
}

export function promised<T extends object>(connection: T): T {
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

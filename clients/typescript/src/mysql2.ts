/** The outbox and the inbox for `mysql2/promise`, on MySQL and MariaDB. */
import type { Connection, Pool, PoolConnection, ResultSetHeader } from "mysql2/promise";
import type { Database, Statement } from "./database";
import { rowsOf, withoutAutocommit } from "./mysql";
import { operations, type Operations } from "./operations";

type Api = Operations<Connection | Pool>;

/** Flags of the server's status. */
const IN_TRANSACTION = 1;
const AUTOCOMMIT = 2;

const api: Api = operations({
  query,
  isMySql: () => true,
  async inTransaction(connection) {
    if ("getConnection" in promised(connection)) return false;
    // The driver does not keep the status, but each result has it.
    const [{ serverStatus }] = await connection.query<ResultSetHeader>("do 0");
    return (serverStatus & (IN_TRANSACTION | AUTOCOMMIT)) !== AUTOCOMMIT;
  },
  hint: "pass a connection on which you have awaited beginTransaction()",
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

/** Returns a database for `consume` and `applyOnce`. Handlers receive a connection of the pool. */
export function database(pool: Pool): Database<PoolConnection> {
  promised(pool);
  return {
    dialect: "mysql",
    query,
    async transaction(work) {
      const connection = await pool.getConnection();
      const run = (text: string): Promise<unknown> => connection.query(text);
      try {
        return await withoutAutocommit({ run, destroy: () => connection.destroy() }, async () => {
          await run("set transaction isolation level read committed");
          await run("start transaction");
          const result = await work(connection);
          await run("commit");
          return result;
        });
      } finally {
        connection.release();
      }
    },
  };
}

function promised<T extends object>(connection: T): T {
  if (!("promise" in connection)) return connection;
  throw new TypeError("expected the promise API of mysql2. Hint: pass the result of .promise()");
}

async function query(connection: Connection | Pool, statement: Statement): Promise<unknown[]> {
  const options = { sql: statement.strings.join("?"), rowsAsArray: false, nestTables: false };
  const [result] = await promised(connection).query(options, [...statement.values]);
  return rowsOf(result);
}

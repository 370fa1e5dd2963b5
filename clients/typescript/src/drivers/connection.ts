/**
 * Uses the pg or mysql2 connection beneath an ORM. The ORM would rewrite the statements, quote
 * payloads in its errors, and log each poll of the queue.
 */
import type { Client } from "pg";
import { plain, type Statement } from "../database";
import type { OwnDriver } from "../driver";
import { type CoreConnection, guardBySavepoint, guardOnMySql, isCore } from "../guard";
import { DISABLE_AUTOCOMMIT, RESTORE_AUTOCOMMIT, rowsOf } from "../mysql";
import { type Borrowed, onBorrowed, reservedOf } from "../reserved";
import type { OwnDatabase } from "../transaction";
import * as pg from "./pg";

export type Connection = Client | (CoreConnection & { threadId: number; destroy(): void });

/** Calls `work` with a handle's connection, or with one that is borrowed for the call. */
type Use<Handle> = <T>(handle: Handle, work: (connection: Connection) => Promise<T>) => Promise<T>;

/** Returns the methods of a driver that only send statements. */
export function sendingThrough<Handle>(
  use: Use<Handle>,
): Pick<OwnDriver<Handle>, "query" | "guardedQuery" | "session"> {
  return {
    query: (handle, statement) => use(handle, (connection) => send(connection, statement)),
    guardedQuery: (handle, statement) =>
      use(handle, (connection) =>
        isCore(connection)
          ? guardOnMySql(connection, statement)
          : guardBySavepoint((each) => send(connection, each), statement),
      ),
    session: (handle, work) =>
      use(handle, (connection) => work((text) => send(connection, plain(text)))),
  };
}

/** Returns the shortcuts of a pool that lends single connections. */
export function borrowingFrom(
  pool: object,
  borrow: () => Promise<Borrowed>,
): Pick<OwnDatabase<never>, "direct" | "reserved"> {
  return {
    reserved: reservedOf(pool, borrow),
    direct: async (isMySql, work) => await onBorrowed(await borrow(), isMySql, work),
  };
}

export function send(connection: Connection, statement: Statement): Promise<unknown[]> {
  if (!("threadId" in connection)) return pg.query(connection, statement);
  const options = { sql: statement.strings.join("?"), rowsAsArray: false, nestTables: false };
  return new Promise((resolve, reject) => {
    connection.query(options, [...statement.values], (error, result) =>
      error ? reject(error) : resolve(rowsOf(result)),
    );
  });
}

/** Closes a connection, even if it is running a statement. */
export function destroy(connection: Connection): void {
  if ("threadId" in connection) connection.destroy();
  else connection.end().catch(() => undefined);
}

/**
 * Like `withoutAutocommit`, for a transaction that has begun. Call the result before the connection
 * returns to its pool. It queues its statements at once, so they precede the next borrower's.
 */
export async function suspendAutocommit(connection: Connection): Promise<() => void> {
  if (!("threadId" in connection)) return () => undefined;
  await send(connection, plain(DISABLE_AUTOCOMMIT));
  return () => {
    for (const text of ["rollback", RESTORE_AUTOCOMMIT]) {
      send(connection, plain(text)).catch(() => connection.destroy());
    }
  };
}

/**
 * Runs a write only if the server is in a transaction at that moment. A library's own flag is not
 * enough: a rollback may already be queued, and MySQL ends a transaction after a deadlock.
 */
import { call, plain, type Query, type Statement } from "./database";
import { mysqlErrno } from "./errors";
import type { Fake } from "./fake-switch";
import { rowsOf } from "./mysql";

/** The write did not run. */
export class OutsideError extends Error {}

/** A call that writes, for each database. `role` is the one that it needs. */
export interface Write<T> {
  onFake(fake: Fake): T;
  onMySql(write: Query): Promise<T>;
  onPostgres(
    write: (statement: (transaction: string) => Statement, role?: string) => Promise<string>,
  ): Promise<T>;
}

export const ANY_TRANSACTION = "%";
export const ASSIGNED_TRANSACTION = "_%";

interface Guarded {
  value: string;
  xid: string;
}

/**
 * The statement must write only if the transaction's ID so far matches a LIKE pattern, and return a
 * null `value` otherwise. Only a transaction block has an ID before a statement begins. The
 * statement assigns one, so it passes the second time if it is the first write of a block.
 */
export async function guardOnPostgres(
  query: Query,
  statement: (transaction: string) => Statement,
  expected: string | undefined,
  role?: string,
): Promise<Guarded> {
  const run = async (pattern: string): Promise<{ value: string | null; xid: string }> => {
    const [row] = await call<Guarded>(query, statement(pattern), role);
    if (row === undefined) throw new Error("the database library returned no row for a SELECT");
    return row;
  };
  let { value, xid } = await run(expected ?? ASSIGNED_TRANSACTION);
  if (value === null && expected === undefined) ({ value, xid } = await run(xid));
  if (value === null) throw new OutsideError();
  return { value, xid };
}

/** Outside a transaction, MySQL's savepoint ends with its statement. */
export async function guardBySavepoint(query: Query, statement: Statement): Promise<unknown[]> {
  // Queued together, so that the check of a concurrent call does not come between them.
  const checks = ["savepoint", "release savepoint"].map((verb) =>
    query(plain(`${verb} commitsend_guard`)),
  );
  await Promise.all(checks).catch((error: unknown) => {
    throw mysqlErrno(error) === 1305 ? new OutsideError() : error;
  });
  return await query(statement);
}

/** The part of a connection with mysql2's callback API that this module uses. */
export interface CoreConnection {
  query(
    options: object,
    values: unknown[],
    callback: (error: Error | null, result: unknown) => void,
  ): {
    sql: string;
    on(event: "result", listener: (result: { serverStatus: number }) => void): unknown;
  };
}

/** Flags of the server's status. */
const IN_TRANSACTION = 1;
const AUTOCOMMIT = 2;

/** Returns whether a connection is one of mysql2's callback API. */
export function isCore(connection: object | undefined): connection is CoreConnection {
  return connection !== undefined && "promise" in connection;
}

/**
 * Queues a check and the statement together, so that nothing runs between them. mysql2 emits the
 * check's result before it reads the text of the next query.
 */
export function guardOnMySql(
  core: CoreConnection,
  { strings, values }: Statement,
): Promise<unknown[]> {
  return new Promise((resolve, reject) => {
    const check = core.query({ sql: "do 0" }, [], (error) => error && reject(error));
    const options = { sql: strings.join("?"), rowsAsArray: false, nestTables: false };
    const write = core.query(options, [...values], (error, result) =>
      error ? reject(error) : resolve(rowsOf(result)),
    );
    const text = write.sql;
    write.sql = "signal sqlstate '25000'";
    check.on("result", ({ serverStatus }) => {
      if ((serverStatus & (IN_TRANSACTION | AUTOCOMMIT)) === AUTOCOMMIT) reject(new OutsideError());
      else write.sql = text;
    });
  });
}

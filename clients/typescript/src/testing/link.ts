/** Gives the test helpers one way to use the handle of any database library. */
import { type Database, plain, type Query, scalar } from "../database";
import { mysqlErrno } from "../errors";
import * as withKnex from "../knex";
import * as mysqlPool from "../mysql-pool";
import * as pool from "../pool";
import * as withPrisma from "../prisma";
import { explainAborted } from "../transaction";

type Work<T> = (tx: object) => Promise<T>;

export interface Link {
  readonly isMySql: boolean;
  readonly query: Query;
  /** Runs `work` in a savepoint of the open transaction, or else in a transaction of its own. */
  isolated<T>(work: (tx: object, query: Query) => Promise<T>): Promise<T>;
}

interface Library extends Database<object> {
  /** Whether the handle is in a transaction, if the server need not be asked. */
  readonly isOpen?: boolean;
}

const SAVEPOINT = "savepoint commitsend_test";

export function linkTo(handle: unknown): Link {
  const library = libraryOf(handle);
  const isMySql = library.dialect === "mysql";
  const on =
    (tx: object): Query =>
    (statement) =>
      library.query(tx, statement);
  const query: Query =
    library === handle
      ? (statement) => library.transaction((tx) => library.query(tx, statement))
      : on(handle as object);
  return {
    isMySql,
    query,
    async isolated(work) {
      if (library !== handle && (library.isOpen ?? (await isOpen(query, isMySql)))) {
        return await inSavepoint(query, () => work(handle as object, query));
      }
      return await library.transaction((tx) => work(tx, on(tx)));
    },
  };
}

function libraryOf(handle: unknown): Library {
  const has = (name: string): boolean =>
    (handle as Record<string, unknown> | null | undefined)?.[name] !== undefined;
  const known = handle as never;
  if (has("$queryRawUnsafe")) {
    return { ...withPrisma.database(known), isOpen: !has("$connect") };
  }
  if (has("raw") && has("client")) return withKnex.database(known);
  if (has("session") && has("select")) return drizzle(known);
  if (has("transaction") && has("query")) return known;
  if (has("getConnection")) return mysqlPool.mysqlDatabase(mysqlPool.promised(known));
  if (has("beginTransaction")) return oneConnection(known, "mysql", mysqlPool.query);
  if (has("totalCount")) return pool.postgresDatabase(known);
  if (has("query")) return oneConnection(known, "postgresql", pool.query);
  throw new TypeError(
    "expected a connection or transaction of pg, mysql2, Prisma, Knex or Drizzle. " +
      "Hint: without a database, use FakeOutbox",
  );
}

function drizzle(db: { transaction<T>(work: Work<T>): Promise<T> }): Library {
  // eslint-disable-next-line @typescript-eslint/no-require-imports -- it loads drizzle-orm
  const { isMySql, query } = require("../drizzle-query") as typeof import("../drizzle-query");
  return {
    dialect: isMySql(db) ? "mysql" : "postgresql",
    query,
    transaction: (work) => db.transaction(work),
  };
}

function oneConnection(
  connection: object,
  dialect: "mysql" | "postgresql",
  query: Database<never>["query"],
): Library {
  const run = (text: string): Promise<unknown> => query(connection as never, plain(text));
  return {
    dialect,
    query,
    async transaction(work) {
      await run("begin");
      try {
        const result = await work(connection);
        // COMMIT of an aborted transaction reports success.
        await run("select 1").catch(explainAborted);
        await run("commit");
        return result;
      } catch (error) {
        await run("rollback").catch(() => undefined);
        throw error;
      }
    },
  };
}

/** Outside a transaction, a savepoint and a transaction ID end with their statement. */
async function isOpen(query: Query, isMySql: boolean): Promise<boolean> {
  if (!isMySql) {
    const xid = plain("select pg_current_xact_id()::text as value");
    return (await scalar(query, xid)) === (await scalar(query, xid));
  }
  try {
    await query(plain(SAVEPOINT));
    await query(plain(`release ${SAVEPOINT}`));
    return true;
  } catch (error) {
    if (mysqlErrno(error) === 1305) return false;
    throw error;
  }
}

async function inSavepoint<T>(query: Query, work: () => Promise<T>): Promise<T> {
  await query(plain(SAVEPOINT));
  try {
    const result = await work();
    await query(plain(`release ${SAVEPOINT}`)).catch(explainAborted);
    return result;
  } catch (error) {
    // If the transaction has ended, the handler's error says more than that of the rollback.
    await query(plain(`rollback to ${SAVEPOINT}`))
      .then(() => query(plain(`release ${SAVEPOINT}`)))
      .catch(() => undefined);
    throw error;
  }
}

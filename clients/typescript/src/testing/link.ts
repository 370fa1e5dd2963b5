/** Gives the test helpers one way to use the handle of any database library. */
import { type Database, plain, type Query, scalar } from "../database";
import { databaseOf } from "../driver";
import * as knex from "../drivers/knex";
import * as kysely from "../drivers/kysely";
import * as mysql2 from "../drivers/mysql2";
import * as pg from "../drivers/pg";
import * as postgres from "../drivers/postgres";
import * as prisma from "../drivers/prisma";
import * as sequelize from "../drivers/sequelize";
import * as typeorm from "../drivers/typeorm";
import { mysqlErrno } from "../errors";
import { explainAborted, READ_COMMITTED, shortcuts } from "../transaction";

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

export function linkTo(handle: unknown, library: Library = libraryOf(handle)): Link {
  const isMySql = library.dialect === "mysql";
  const on =
    (tx: object): Query =>
    (statement) =>
      library.query(tx, statement);
  const query: Query =
    library === handle
      ? (statement) => library.transaction((tx) => library.query(tx, statement), READ_COMMITTED)
      : on(handle as object);
  return {
    isMySql,
    query,
    async isolated(work) {
      const run = (tx: object): ReturnType<typeof work> => work(tx, on(tx));
      if (library !== handle && (library.isOpen ?? (await isOpen(query, isMySql)))) {
        return await (shortcuts(library).savepoint?.(handle as object, run) ??
          inSavepoint(query, () => run(handle as object)));
      }
      return await library.transaction(run, READ_COMMITTED);
    },
  };
}

/* eslint-disable @typescript-eslint/no-unsafe-never -- its members show the handle's type */
function libraryOf(handle: unknown): Library {
  const has = (name: string): boolean =>
    (handle as Record<string, unknown> | null | undefined)?.[name] !== undefined;
  const known = handle as never;
  if (has("$queryRawUnsafe")) {
    return { ...databaseOf(prisma.driverWith(), known), isOpen: !has("$connect") };
  }
  if (has("raw") && has("client")) return databaseOf(knex.driver, known);
  if (has("session") && has("select")) {
    // eslint-disable-next-line @typescript-eslint/no-require-imports -- it loads drizzle-orm
    const { driver } = require("../drivers/drizzle") as typeof import("../drivers/drizzle");
    return databaseOf(driver, known);
  }
  if (has("getRepository") || has("broadcaster")) return databaseOf(typeorm.driverWith(), known);
  if (has("getDialect") || has("afterCommit")) return databaseOf(sequelize.driver, known);
  if (has("withoutPlugins")) return databaseOf(kysely.driver, known);
  if (has("unsafe")) return databaseOf(postgres.driver, known);
  if (has("transaction") && has("query")) return known;
  if (has("getConnection")) return databaseOf(mysql2.driver, known);
  if (has("beginTransaction")) return oneConnection(known, "mysql", mysql2.query);
  if (has("totalCount")) return databaseOf(pg.driver, known);
  if (has("query")) return oneConnection(known, "postgresql", pg.query);
  throw new TypeError(
    "expected a connection or transaction of a supported library, or the result of database(). " +
      "Hint: without a database, use FakeOutbox",
  );
}
/* eslint-enable @typescript-eslint/no-unsafe-never */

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

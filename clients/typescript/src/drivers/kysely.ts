/** Kysely on PostgreSQL or MySQL. It is never loaded here, because it may be an ES module. */
import type { CompiledQuery, DatabaseConnection, Kysely, KyselyPlugin, Transaction } from "kysely";
import { numbered, plain, type Statement, type TransactionOptions } from "../database";
import type { OwnDriver } from "../driver";
import { guardBySavepoint, OutsideError } from "../guard";
import { endedError } from "../lease";
import { rowsOf, withoutAutocommit } from "../mysql";

type Tables = Record<string, Record<string, unknown>>;
type Db = Kysely<Tables>;

/** By how each dialect writes a placeholder or quotes a name. */
const DIALECTS = Object.entries({ $1: "postgresql", "`": "mysql", "@1": "SQL Server" });
const dialects = new WeakMap<object, string>();
const ended = new WeakSet<Db>();

export const driver: OwnDriver<Db> = {
  dialect,
  query,
  inTransaction: (db) => (db.isTransaction && !ended.has(db) ? "ask" : "no"),
  outlivesTransaction: () => true,
  guardedQuery: (db, statement) =>
    db.getExecutor().provideConnection((connection) => guard(db, connection, statement)),
  session(db, work) {
    const on = (one: Db): Promise<void> => work((text) => query(one, plain(text)));
    return db.isTransaction ? on(db) : db.connection().execute(on);
  },
  transaction(db, work, options) {
    if (dialect(db) !== "mysql") return transaction(db, work, options);
    return db
      .connection()
      .execute((one) =>
        withoutAutocommit({ run: (text) => query(one, plain(text)) }, () =>
          transaction(one, work, options),
        ),
      );
  },
  hint: "pass the trx of db.transaction().execute(async (trx) => ...)",
};

function dialect(db: Db): string {
  const { adapter } = db.getExecutor();
  let name = dialects.get(adapter);
  if (name === undefined) {
    const { sql } = db.withoutPlugins().selectFrom("t").where("c", "=", 0).compile();
    name = DIALECTS.find(([sign]) => sql.includes(sign))?.[1] ?? "SQLite";
    dialects.set(adapter, name);
  }
  return name;
}

function compile(db: Db, statement: Statement): CompiledQuery {
  const sql = dialect(db) === "mysql" ? statement.strings.join("?") : numbered(statement);
  return {
    sql,
    parameters: statement.values,
    query: { kind: "RawNode", sqlFragments: [sql], parameters: [] },
    queryId: { queryId: "commitsend" },
  };
}

/** A plugin may rename columns, or parse their text. */
async function query(db: Db, statement: Statement): Promise<unknown[]> {
  return rowsOf((await db.withoutPlugins().executeQuery(compile(db, statement))).rows);
}

/**
 * The transaction's other statements wait for the connection. In older versions its ROLLBACK does
 * not, so this watches for one between the check and the write, which would then commit by itself.
 */
async function guard(
  db: Db,
  connection: DatabaseConnection,
  statement: Statement,
): Promise<unknown[]> {
  const original = Reflect.get(connection, "executeQuery");
  const execute = original.bind(connection);
  let hasEnded = false;
  connection.executeQuery = (...parameters) => {
    hasEnded = true;
    return execute(...parameters);
  };
  try {
    return await guardBySavepoint(async (each) => {
      if (hasEnded) throw new OutsideError();
      return rowsOf((await execute(compile(db, each))).rows);
    }, statement);
  } finally {
    connection.executeQuery = original;
  }
}

async function transaction<T>(
  db: Db,
  work: (trx: Db) => Promise<T>,
  { isolation }: TransactionOptions,
): Promise<T> {
  const builder = isolation ? db.transaction().setIsolationLevel(isolation) : db.transaction();
  return await builder.execute((trx) => lend(trx, work));
}

/** In older versions, a transaction stays usable after its connection has returned to the pool. */
async function lend<T>(trx: Transaction<Tables>, work: (trx: Db) => Promise<T>): Promise<T> {
  const plugin: KyselyPlugin = {
    transformQuery({ node }) {
      if (ended.has(lent)) throw endedError();
      return node;
    },
    transformResult: ({ result }) => Promise.resolve(result),
  };
  const lent = trx.withPlugin(plugin);
  try {
    return await work(lent);
  } finally {
    ended.add(lent);
  }
}

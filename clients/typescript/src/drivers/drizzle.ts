/** Runs statements through Drizzle. */
import { sql } from "drizzle-orm";
import { plain, type Statement } from "../database";
import type { OwnDriver } from "../driver";
import { hasEnded } from "../lease";
import { rowsOf } from "../mysql";
import { guardedQuery, session } from "./mysql2";

/** What Drizzle's types do not declare. A database for SQLite has no `execute`. */
interface Internals {
  dialect?: { escapeName(name: string): string };
  session?: { client?: object };
  execute(query: unknown): PromiseLike<unknown>;
  transaction<T>(work: (tx: object) => Promise<T>, config?: object): Promise<T>;
}

export const driver: OwnDriver<object> = {
  dialect(db) {
    if ((db as Partial<Internals>).execute === undefined) return "SQLite";
    return isMySql(db) ? "mysql" : "postgresql";
  },
  query,
  transaction(db, work, { isolation }) {
    if (!isolation || !isMySql(db)) {
      return (db as Internals).transaction(work, isolation && { isolationLevel: isolation });
    }
    // Drizzle 0.30 sends invalid SQL for a level on MySQL, and a level cannot change after BEGIN.
    return (db as Internals).transaction(async (tx) => {
      const restart = ["rollback", `set transaction isolation level ${isolation}`, "begin"];
      for (const text of restart) await query(tx, plain(text));
      return await work(tx);
    });
  },
  async session(db, work) {
    if (isMySql(db)) return await session(clientOf(db), work);
    await work((script) => query(db, plain(script))).catch((error: unknown) => {
      // Drizzle's own error quotes the whole script.
      throw (error as Error).cause ?? error;
    });
  },
  inTransaction: (tx) => ("rollback" in tx && !hasEnded(clientOf(tx)) ? "ask" : "no"),
  outlivesTransaction: () => true,
  guardedQuery: (tx, statement) => guardedQuery(clientOf(tx), statement) ?? query(tx, statement),
  hint: "pass the tx of db.transaction(async (tx) => ...)",
};

export function clientOf(tx: object): object {
  return (tx as Internals).session?.client ?? {};
}

function isMySql(tx: object): boolean {
  return (tx as Internals).dialect?.escapeName("") === "``";
}

export async function query(tx: object, { strings, values }: Statement): Promise<unknown[]> {
  const db = tx as Internals;
  const statement = sql(Object.assign([...strings], { raw: strings }), ...values);
  const result = (await db.execute(statement)) as unknown[] | { rows: unknown[] };
  if (!Array.isArray(result)) return result.rows;
  return isMySql(tx) ? rowsOf(result[0]) : result;
}

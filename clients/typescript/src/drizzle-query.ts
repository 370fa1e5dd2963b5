/** Runs statements through Drizzle. */
import { sql } from "drizzle-orm";
import type { Statement } from "./database";
import { unsupported } from "./fake-switch";
import { rowsOf } from "./mysql";

/** What Drizzle's types do not declare. A database for SQLite has no `execute`. */
interface Internals {
  dialect?: { escapeName(name: string): string };
  session?: { client?: object };
  execute?(query: unknown): PromiseLike<unknown>;
}

export function clientOf(tx: object): object {
  return (tx as Internals).session?.client ?? {};
}

export function isMySql(tx: object): boolean {
  return (tx as Internals).dialect?.escapeName("") === "``";
}

export async function query(tx: object, { strings, values }: Statement): Promise<unknown[]> {
  const db: Internals = tx;
  if (db.execute === undefined) throw unsupported("SQLite");
  const statement = sql(Object.assign([...strings], { raw: strings }), ...values);
  const result = (await db.execute(statement)) as unknown[] | { rows: unknown[] };
  if (!Array.isArray(result)) return result.rows;
  return isMySql(tx) ? rowsOf(result[0]) : result;
}

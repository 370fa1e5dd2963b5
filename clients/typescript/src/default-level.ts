/** Warns of a default isolation level under which code that locks a row and then reads is wrong. */
import { plain, type Query } from "./database";
import { text } from "./consumer/rows";
import { processLog } from "./consumer/log";

/** SHOW takes no snapshot. MariaDB before 11.1 has only the second name. */
const ON_MYSQL = "show variables where variable_name in ('transaction_isolation', 'tx_isolation')";
const ON_POSTGRES = "show transaction_isolation";

const checked = new WeakSet<object>();

/** Checks the first transaction of each pool for which the caller has named no level. */
export async function checkDefaultLevel(
  pool: object,
  isMySql: boolean,
  query: Query,
): Promise<void> {
  if (checked.has(pool) || !processLog.wouldWarn("isolation", "default")) return;
  checked.add(pool);
  // The transaction's next statement reports a broken connection.
  const rows = await query(plain(isMySql ? ON_MYSQL : ON_POSTGRES)).catch(() => undefined);
  const level = text(Object.values(Object(rows?.[0]) as object).at(-1));
  if (!/^repeatable.read$/i.test(level)) return;
  processLog.warnOnce(
    "isolation",
    "default",
    "database(...).transaction keeps the default isolation level, which is REPEATABLE READ here. " +
      "Release 1.1.0 used READ COMMITTED. A query that follows a lock can now miss what the lock's " +
      `last holder committed${isMySql ? "" : ", and erase must be the first statement"}. ` +
      'Hint: pass { isolation: "read committed" }, or { isolation: "repeatable read" } to keep it',
  );
}

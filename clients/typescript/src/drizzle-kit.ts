/** Settings for `drizzle.config.ts`. */
import { mysqlTables } from "./scripts";

/**
 * Hides the outbox's tables on MySQL from `drizzle-kit push` and `pull`. It leaves out the view,
 * because Drizzle Kit fails on a view that a filter hides.
 */
export const tablesFilter: string[] = mysqlTables()
  .filter((name) => name !== "outbox_message_status")
  .map((name) => `!${name}`);

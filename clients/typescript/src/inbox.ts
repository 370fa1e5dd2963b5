import { checkName, checkUuid, rejectUnknown } from "./checks";
import {
  type Database,
  type Identifier,
  type Query,
  scalar,
  schemaOf,
  type SchemaOption,
  sql,
} from "./database";
import { mysqlErrno, sqlState } from "./errors";
import * as mysql from "./mysql";

/** Identifies one message for one consumer. */
export interface InboxEntry extends SchemaOption {
  /** The consumer's name. Each name applies a message once. */
  consumer: string;
  /** The message's UUID. `undefined` is rejected, so `messageId(headers)` can be passed as is. */
  messageId: string | undefined;
}

/** The handler returned normally, but its transaction can no longer commit. */
export class BrokenTransactionError extends Error {}

const ENDED = "the handler ended its transaction. Hint: do not commit or roll back in a handler";

/**
 * Runs `handler` in a transaction, unless the consumer has already applied the message. Returns
 * whether it ran. If it throws, nothing is committed and the error is rethrown.
 */
export async function applyOnce<Tx>(
  database: Database<Tx>,
  entry: InboxEntry,
  handler: (tx: Tx) => unknown,
): Promise<boolean> {
  const ran: unknown = await database.transaction(async (tx) => {
    const query: Query = (statement) => database.query(tx, statement);
    if (database.dialect === "mysql") return await applyOnMySql(query, entry, () => handler(tx));
    const xid = await accept(query, entry);
    if (xid === undefined) return false;
    await handler(tx);
    await prepareCommit(query, xid);
    return true;
  });
  // Knex resolves early, without a value, when the handler commits or rolls back.
  if (typeof ran !== "boolean") throw new BrokenTransactionError(ENDED);
  return ran;
}

/**
 * A deadlock rolls the transaction back, and the next statement silently begins another one. Only
 * the loss of a savepoint shows that.
 */
async function applyOnMySql(query: Query, entry: InboxEntry, run: () => unknown): Promise<boolean> {
  if (!(await acceptOnMySql(query, entry))) return false;
  await query(mysql.plain("savepoint commitsend"));
  await run();
  await query(mysql.plain("release savepoint commitsend")).catch((cause: unknown) => {
    if (mysqlErrno(cause) !== 1305) throw cause;
    throw new BrokenTransactionError(
      "the handler returned, but its transaction had ended. " +
        "Hint: rethrow a deadlock error, and do not commit, roll back or run DDL",
    );
  });
  return true;
}

function checkEntry(entry: InboxEntry): { consumer: string; id: string; schema: Identifier } {
  const { consumer, messageId, schema, ...rest } = entry;
  rejectUnknown(rest);
  return {
    schema: schemaOf({ schema }),
    consumer: checkName("consumer", consumer),
    id: checkUuid("messageId", messageId),
  };
}

/** Returns whether the message is new. */
export async function acceptOnMySql(query: Query, entry: InboxEntry): Promise<boolean> {
  const { consumer, id } = checkEntry(entry);
  return (
    (await mysql.number(query, mysql.procedure("accept", consumer, mysql.uuidBytes(id)))) === 1
  );
}

/** Returns the transaction's ID if the message is new, and `undefined` for a duplicate. */
export async function accept(query: Query, entry: InboxEntry): Promise<string | undefined> {
  const { consumer, id, schema } = checkEntry(entry);
  const xid = await scalar(
    query,
    sql`select case when ${schema}.accept(${consumer}, ${id}::uuid)
        then pg_current_xact_id()::text else '' end as value`,
  );
  return xid === "" ? undefined : xid;
}

/**
 * Checks that the transaction is intact, because COMMIT of an aborted transaction reports success.
 * Also makes the commit durable, because the broker is told next and will not redeliver.
 */
export async function prepareCommit(query: Query, xid?: string): Promise<void> {
  const statement = sql`
    select pg_current_xact_id_if_assigned()::text as value,
           case when current_setting('synchronous_commit') = 'off'
                then set_config('synchronous_commit', 'local', true) end as durability`;
  const current = await scalar(query, statement).catch((cause: unknown) => {
    if (sqlState(cause) !== "25P02") throw cause;
    throw new BrokenTransactionError(
      "the handler ignored a database error, which aborted its transaction. " +
        "Hint: rethrow the error, or use a savepoint",
    );
  });
  if (xid !== undefined && current !== xid) throw new BrokenTransactionError(ENDED);
}

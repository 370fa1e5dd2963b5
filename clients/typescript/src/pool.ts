/** Transactions on a pg pool. A lost connection cannot end the process. */
import type { ClientBase, Pool, PoolClient, QueryResult } from "pg";
import { type Database, numbered, type Statement } from "./database";
import { discardConnection, EndedTransactionError, spoilsConnection } from "./errors";
import { lend } from "./lease";
import { reservedOf } from "./reserved";
import { explainAborted, MARK, publish, READ_MARK } from "./transaction";

const BEGIN = "begin isolation level read committed";
const NEEDS_ESCAPE = /[^\w-]/;

export function postgresDatabase(pool: Pool): Database<PoolClient> {
  if (!pool.listeners("error").includes(ignore)) pool.on("error", ignore);
  return publish<PoolClient>({
    query,
    reserved: reservedOf(pool, async () => {
      const client = (await pool.connect()).on("error", ignore);
      return {
        query: (statement) => query(client, statement),
        release(discard) {
          client.release(discard);
          client.off("error", ignore);
        },
      };
    }),
    poolUsage: () => ({
      size: (pool as Partial<Pool>).options?.max ?? 0,
      used: pool.totalCount - pool.idleCount,
      waiting: pool.waitingCount,
    }),
    transaction: (work) =>
      withClient(pool, async (client) => {
        await client.query(`${BEGIN}; ${MARK}`);
        const result = await lend(client, work);
        const { rows } = await client.query<{ value: string }>(READ_MARK).catch(explainAborted);
        if (rows[0]?.value !== "open") throw new EndedTransactionError();
        await client.query("commit");
        return result;
      }),
    unchecked: (work) =>
      withClient(pool, async (client) => {
        await client.query(BEGIN);
        const result = await lend(client, work);
        await client.query("commit");
        return result;
      }),
    execute: (plan) =>
      withClient(pool, async (client, throwIfLost) => {
        const begun: unknown = await client.query(`${BEGIN}; ${inline(client, plan.first)}`);
        const [, { rows }] = begun as [unknown, QueryResult];
        const last = await lend(client, (tx) => plan.work(tx, rows));
        throwIfLost();
        plan.committing();
        await client.query(last ? `${inline(client, last)}; commit` : "commit");
      }),
    fetch: (statement) =>
      withClient(pool, async (client) => {
        const results: unknown = await client
          .query(`${BEGIN}; ${inline(client, statement)}; commit`)
          .catch((error: unknown) => {
            throw discardConnection(error);
          });
        return (results as [unknown, QueryResult<object>])[1].rows;
      }),
  });
}

export async function query(client: ClientBase | Pool, statement: Statement): Promise<unknown[]> {
  return (await client.query<object>(numbered(statement), [...statement.values])).rows;
}

/** Only text without parameters may contain several statements. */
function inline(client: PoolClient, { strings, values }: Statement): string {
  return strings.reduce((text, next, index) => {
    const value = values[index - 1] ?? null;
    if (value === null) return `${text}null${next}`;
    // `escapeLiteral` copies each character, which is slow for the references of a batch.
    return text + (NEEDS_ESCAPE.test(value) ? client.escapeLiteral(value) : `'${value}'`) + next;
  });
}

function ignore(): void {
  // The pool has discarded the idle connection. The next query reports a lasting outage.
}

/** Borrows a client, and rolls back if `work` fails. */
async function withClient<T>(
  pool: Pool,
  work: (client: PoolClient, throwIfLost: () => void) => Promise<T>,
): Promise<T> {
  const client = await pool.connect();
  // The error that ended the connection says why. pg's later errors do not.
  let lost: Error | undefined;
  const onError = (error: Error): void => void (lost ??= error);
  client.on("error", onError);
  let discard = false;
  try {
    return await work(client, () => {
      if (lost) throw lost;
    });
  } catch (error) {
    discard = spoilsConnection(error);
    if (!discard) await client.query("rollback").catch(() => (discard = true));
    throw error;
  } finally {
    client.release(discard || lost !== undefined);
    client.off("error", onError);
  }
}

/** The outbox and the inbox for Knex with the client `pg` or `mysql2`. */
import type { Knex } from "knex";
import type { Database, Statement } from "./database";
import { rowsOf, withoutAutocommit } from "./mysql";
import { operations, type Operations } from "./operations";

type Api = Operations<Knex>;

const api: Api = operations({
  query,
  isMySql,
  inTransaction: (trx) => trx.isTransaction === true,
  hint: "pass the trx of knex.transaction(async (trx) => ...)",
});

/** Enqueues a message in the transaction and returns its ID. */
export const enqueue: Api["enqueue"] = api.enqueue;
/** Enqueues messages with one statement and returns their IDs in the same order. */
export const enqueueMany: Api["enqueueMany"] = api.enqueueMany;
/** Records a message in the inbox. Returns false if it has been applied already. */
export const accept: Api["accept"] = api.accept;
/** For tests: returns a mark for `enqueuedSince`. */
export const markOutbox: Api["markOutbox"] = api.markOutbox;
/** For tests: returns the messages that were enqueued after the mark, oldest first. */
export const enqueuedSince: Api["enqueuedSince"] = api.enqueuedSince;

/** Returns a database for `consume` and `applyOnce`. Handlers receive a Knex transaction. */
export function database(knex: Knex): Database<Knex.Transaction> {
  const isolationLevel = "read committed";
  if (!isMySql(knex)) {
    return { query, transaction: (work) => knex.transaction(work, { isolationLevel }) };
  }
  const client = knex.client as Client;
  return {
    dialect: "mysql",
    query,
    async transaction(work) {
      const connection = await client.acquireConnection();
      const run = (text: string): PromiseLike<unknown> => knex.raw(text).connection(connection);
      try {
        return await withoutAutocommit({ run, destroy: () => connection.destroy() }, () =>
          knex.transaction(work, { isolationLevel, connection }),
        );
      } finally {
        await client.releaseConnection(connection);
      }
    },
  };
}

/** The part of `knex.client` that this module uses. Knex declares it as `any`. */
interface Client {
  dialect: string;
  acquireConnection(): Promise<{ destroy(): void }>;
  releaseConnection(connection: unknown): Promise<void>;
}

function isMySql(knex: Knex): boolean {
  return ["mysql", "mariadb"].includes((knex.client as Client).dialect);
}

async function query(trx: Knex, { strings, values }: Statement): Promise<unknown[]> {
  const text = strings.map((part) => part.replaceAll("?", "\\?")).join("?");
  if (isMySql(trx)) return rowsOf((await trx.raw<unknown[]>(text, values))[0]);
  return (await trx.raw<{ rows: unknown[] }>(text, values)).rows;
}

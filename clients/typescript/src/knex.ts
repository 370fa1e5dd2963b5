/** The outbox and the inbox for Knex with the `pg` client. */
import type { Knex } from "knex";
import type { Database, Statement } from "./database";
import { operations, type Operations } from "./operations";

type Api = Operations<Knex>;

const api: Api = operations({
  query,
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
  return {
    query,
    transaction: (work) => knex.transaction(work, { isolationLevel: "read committed" }),
  };
}

async function query(trx: Knex, { strings, values }: Statement): Promise<unknown[]> {
  const text = strings.map((part) => part.replaceAll("?", "\\?")).join("?");
  return (await trx.raw<{ rows: unknown[] }>(text, values)).rows;
}

/** The outbox and the inbox for Prisma. */
import { type Database, numbered, type Statement } from "./database";
import { operations, type Operations } from "./operations";

/** The part of a Prisma client or interactive transaction that this module uses. */
export interface PrismaConnection {
  $queryRawUnsafe(query: string, ...values: unknown[]): PromiseLike<unknown>;
}

/** Prisma's limits for an interactive transaction, in milliseconds. */
export interface PrismaTransactionOptions {
  /** How long to wait for a connection. Default: 10,000. */
  maxWait?: number;
  /** How long a handler may take. Default: 60,000. */
  timeout?: number;
}

type Api = Operations<PrismaConnection>;

const api: Api = operations({
  query,
  // Prisma removes $connect from the client that it passes to a transaction.
  inTransaction: (tx) => (tx as { $connect?: unknown }).$connect === undefined,
  hint: "pass the tx of prisma.$transaction(async (tx) => ...)",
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

/** Returns a database for `consume` and `applyOnce`. Handlers receive a Prisma transaction. */
export function database<Tx extends PrismaConnection>(
  prisma: {
    $transaction<T>(
      work: (tx: Tx) => Promise<T>,
      options?: PrismaTransactionOptions & { isolationLevel?: "ReadCommitted" },
    ): Promise<T>;
  },
  { maxWait = 10_000, timeout = 60_000 }: PrismaTransactionOptions = {},
): Database<Tx> {
  return {
    query,
    transaction: (work) =>
      prisma.$transaction(work, { maxWait, timeout, isolationLevel: "ReadCommitted" }),
  };
}

async function query(tx: PrismaConnection, statement: Statement): Promise<unknown[]> {
  return (await tx.$queryRawUnsafe(numbered(statement), ...statement.values)) as unknown[];
}

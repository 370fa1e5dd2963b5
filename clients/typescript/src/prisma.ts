/** The outbox and the inbox for Prisma. */
import { type Database, numbered, plain, type Statement } from "./database";
import { mysqlErrno, rootMessage, SetupError } from "./errors";
import { activeFake, unsupported } from "./fake-switch";
import { OutsideError } from "./guard";
import { isCurrentOnMySql, migratePostgres } from "./migrate";
import { operations, type Operations } from "./operations";
import { GUARDED } from "./prisma-adapter";
import { publish } from "./transaction";

export { withProcedures } from "./prisma-adapter";

/** The part of a Prisma client or interactive transaction that this module uses. */
export interface PrismaConnection {
  $queryRawUnsafe(query: string, ...values: unknown[]): PromiseLike<unknown>;
}

/** Prisma's limits for an interactive transaction, in milliseconds. */
export interface PrismaTransactionOptions {
  /** How long to wait for a connection. Default: 10,000. */
  maxWait?: number;
  /** How long a transaction may take. Default: 60,000, or in `consume` its handler timeout. */
  timeout?: number;
}

const OTHER_DATABASES = new Map<unknown, string>([
  ["sqlite", "SQLite"],
  ["sqlserver", "SQL Server"],
  ["mongodb", "MongoDB"],
]);

type Api = Operations<PrismaConnection>;

const api: Api = operations<PrismaConnection>({
  query,
  isMySql,
  async guardedQuery(tx, { strings: [first, ...rest], values }) {
    try {
      return await query(tx, { strings: [`${GUARDED}${first ?? ""}`, ...rest], values });
    } catch (error) {
      if (mysqlErrno(error) === 1064) throw notWrapped();
      throw mysqlErrno(error) === 1305 && /^SAVEPOINT/.test(rootMessage(error))
        ? new OutsideError()
        : error;
    }
  },
  // Prisma removes $connect from the client that it passes to a transaction.
  inTransaction: (tx) => ((tx as { $connect?: unknown }).$connect === undefined ? "ask" : "no"),
  hint: "pass the tx of prisma.$transaction(async (tx) => ...)",
});

/** Enqueues a message in the transaction and returns its ID. */
export const enqueue: Api["enqueue"] = api.enqueue;
/** Enqueues messages with one statement and returns their IDs in the same order. */
export const enqueueMany: Api["enqueueMany"] = api.enqueueMany;
/** Enqueues a message unless its dedup key is taken, and returns the stored message's ID. */
export const enqueueOnce: Api["enqueueOnce"] = api.enqueueOnce;
/** Sets or replaces a named timer, and returns its message's ID. */
export const setTimer: Api["setTimer"] = api.setTimer;
/** Cancels a timer. Returns false if it has fired already, or does not exist. */
export const cancelTimer: Api["cancelTimer"] = api.cancelTimer;
/** Erases the subjects' data and returns the counts. Needs the role `outbox_operator`. */
export const erase: Api["erase"] = api.erase;
/** Records a message in the inbox. Returns false if it has been applied already. */
export const accept: Api["accept"] = api.accept;
/** For tests: returns a mark for `enqueuedSince`. */
export const markOutbox: Api["markOutbox"] = api.markOutbox;
/** For tests: returns the messages that were enqueued after the mark, oldest first. */
export const enqueuedSince: Api["enqueuedSince"] = api.enqueuedSince;
/** For tests: returns the message of a waiting timer. Its `deliverAfter` is when that is due. */
export const pendingTimer: Api["pendingTimer"] = api.pendingTimer;

/** Installs or upgrades the outbox's schema. On MySQL, it only checks the version. */
export async function migrate(prisma: PrismaConnection): Promise<void> {
  if (activeFake()) return;
  const run = (text: string): Promise<unknown[]> => query(prisma, plain(text));
  if (!isMySql(prisma)) return await migratePostgres(run);
  if (await isCurrentOnMySql(run)) return;
  throw new SetupError(
    "the outbox's schema is missing or old, and Prisma's prepared statements cannot create " +
      'procedures on MySQL. Hint: call migrate of "commitsend/mysql2", or run `outbox migrate`',
  );
}

/** Returns a database for `consume` and `applyOnce`. Handlers receive a Prisma transaction. */
export function database<Tx extends PrismaConnection>(
  prisma: {
    $transaction<T>(
      work: (tx: Tx) => Promise<T>,
      options?: PrismaTransactionOptions & { isolationLevel?: "ReadCommitted" },
    ): Promise<T>;
  },
  { maxWait = 10_000, timeout }: PrismaTransactionOptions = {},
): Database<Tx> {
  return publish<Tx>({
    dialect: isMySql(prisma) ? "mysql" : "postgresql",
    query,
    unchecked: (work, timeoutMs = 60_000) =>
      prisma.$transaction(work, {
        maxWait,
        timeout: timeout ?? timeoutMs,
        ...(otherDatabase(prisma) === undefined && { isolationLevel: "ReadCommitted" }),
      }),
  });
}

function providerOf(client: object): unknown {
  return (client as { _activeProvider?: unknown })._activeProvider;
}

function isMySql(client: object): boolean {
  return providerOf(client) === "mysql";
}

/** Returns the name of a database that has no outbox. */
function otherDatabase(client: object): string | undefined {
  return OTHER_DATABASES.get(providerOf(client));
}

async function query(tx: PrismaConnection, statement: Statement): Promise<unknown[]> {
  const other = otherDatabase(tx);
  if (other) throw unsupported(other);
  if (!isMySql(tx))
    return (await tx.$queryRawUnsafe(numbered(statement), ...statement.values)) as unknown[];
  const text = statement.strings.join("?");
  let rows;
  try {
    rows = (await tx.$queryRawUnsafe(text, ...statement.values)) as object[];
  } catch (error) {
    throw mysqlErrno(error) === 1295 ? notWrapped() : error;
  }
  // The plain adapter returns a procedure's result sets as rows without column names.
  if (
    /^call outbox_(?!enqueue_bytes|enqueue_many)/.test(text) &&
    rows.some((row) => "undefined" in row)
  )
    throw notWrapped();
  return rows;
}

function notWrapped(): SetupError {
  return new SetupError(
    "Prisma's adapter cannot call the outbox's procedures. Hint: create the client with " +
      "new PrismaClient({ adapter: withProcedures(adapter) })",
  );
}

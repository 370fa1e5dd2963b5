/**
 * Adds what Prisma's adapter for MySQL and MariaDB lacks. It drops the rows that a procedure
 * returns, and it prepares every raw statement, which MySQL does not allow for a savepoint.
 */

/** Precedes a statement that must run only in a transaction. The plain adapter fails on it. */
export const GUARDED = "commitsend_guarded ";

interface ResultSet {
  columnNames: string[];
  columnTypes: number[];
  rows: unknown[][];
}

interface Transaction {
  queryRaw(query: { sql: string }): Promise<ResultSet>;
  executeRaw(query: { sql: string; args: []; argTypes: [] }): Promise<unknown>;
  createSavepoint(name: string): Promise<void>;
  releaseSavepoint(name: string): Promise<void>;
  rollbackToSavepoint(name: string): Promise<void>;
  commit(): Promise<void>;
  rollback(): Promise<void>;
}

interface Adapter {
  queryRaw(query: { sql: string }): Promise<ResultSet>;
  startTransaction(...parameters: unknown[]): Promise<Transaction>;
}

/** By the words before SAVEPOINT. */
const SAVEPOINT_METHODS = {
  "": "createSavepoint",
  "release ": "releaseSavepoint",
  "rollback to ": "rollbackToSavepoint",
} as const;

/** Values of Prisma's `ColumnTypeEnum`. */
const TEXT = 7;
const BYTES = 13;

/**
 * Wraps `@prisma/adapter-mariadb`, so that this module works on MySQL and MariaDB.
 *
 * Prisma's adapter drops the results of procedures. Create the client with `new PrismaClient({
 * adapter: withProcedures(new PrismaMariaDb(url)) })`.
 */
export function withProcedures<Factory extends { connect(): Promise<unknown> }>(
  factory: Factory,
): Factory {
  return replacing(factory, {
    async connect() {
      const adapter = (await factory.connect()) as Adapter;
      return replacing(adapter, {
        queryRaw: (query: { sql: string }) => rowsOf(adapter, query),
        startTransaction: async (...parameters: unknown[]) =>
          adapt(await adapter.startTransaction(...parameters)),
      });
    },
  });
}

function adapt(transaction: Transaction): Transaction {
  let usesInbox = false;
  let hasEnded = false;
  let last: Promise<unknown> = Promise.resolve();
  const run = (sql: string): Promise<unknown> =>
    transaction.executeRaw({ sql, args: [], argTypes: [] });

  /** Keeps other statements from running between a check and its write. */
  function inTurn<T>(work: () => Promise<T>): Promise<T> {
    const result = last.then(work);
    last = result.catch(() => undefined);
    return result;
  }

  async function queryRaw(query: { sql: string }): Promise<ResultSet> {
    let { sql } = query;
    const savepoint = /^(|release |rollback to )savepoint (commitsend(?:_test)?)$/.exec(sql);
    if (sql.startsWith(GUARDED)) {
      if (hasEnded) throw new Error("the transaction has ended");
      // Outside a transaction, a savepoint ends with its statement.
      await transaction.createSavepoint("commitsend_guard");
      await transaction.releaseSavepoint("commitsend_guard");
      sql = sql.slice(GUARDED.length);
    } else if (!usesInbox && /^call outbox_(inbox_claim(_recorded)?|accept)\(/.test(sql)) {
      // Each write of a handler that has ignored a deadlock would otherwise commit by itself.
      usesInbox = true;
      await run("set @commitsend_autocommit = @@autocommit, autocommit = 0");
    } else if (savepoint) {
      const [, verb = "", name = ""] = savepoint;
      await transaction[SAVEPOINT_METHODS[verb as keyof typeof SAVEPOINT_METHODS]](name);
      return { columnNames: [], columnTypes: [], rows: [] };
    }
    return await rowsOf(transaction, { ...query, sql });
  }

  async function end(verb: "commit" | "rollback"): Promise<void> {
    hasEnded = true;
    if (!usesInbox) return transaction[verb]();
    usesInbox = false;
    try {
      if (verb === "commit") await run("commit");
    } finally {
      // Turning autocommit on would commit what is still open. Only a lost connection fails here.
      await run("rollback")
        .then(() => run("set autocommit = @commitsend_autocommit"))
        .catch(() => undefined);
      await transaction.rollback();
    }
  }

  return replacing(transaction, {
    queryRaw: (query: Parameters<typeof queryRaw>[0]) => inTurn(() => queryRaw(query)),
    executeRaw: (query: Parameters<typeof transaction.executeRaw>[0]) =>
      inTurn(() => transaction.executeRaw(query)),
    createSavepoint: (name: string) => inTurn(() => transaction.createSavepoint(name)),
    releaseSavepoint: (name: string) => inTurn(() => transaction.releaseSavepoint(name)),
    rollbackToSavepoint: (name: string) => inTurn(() => transaction.rollbackToSavepoint(name)),
    commit: () => inTurn(() => end("commit")),
    rollback: () => inTurn(() => end("rollback")),
  });
}

function replacing<T extends object>(object: T, methods: Record<PropertyKey, unknown>): T {
  return new Proxy(object, {
    get(target, name) {
      if (Object.hasOwn(methods, name)) return methods[name];
      const value: unknown = Reflect.get(target, name);
      return typeof value === "function" ? (value.bind(target) as unknown) : value;
    },
  });
}

async function rowsOf(target: Adapter | Transaction, query: { sql: string }): Promise<ResultSet> {
  const result = await target.queryRaw(query);
  return query.sql.startsWith("call outbox_") ? firstResultSet(result) : result;
}

/** The adapter takes each result set of a CALL for a row, and each of its rows for a value. */
function firstResultSet(result: ResultSet): ResultSet {
  if (result.columnNames.length > 0) return result;
  const rows = (result.rows[0] ?? []) as unknown[][];
  const columnTypes = (rows[0] ?? []).map((_, n) =>
    rows.some((row) => Buffer.isBuffer(row[n])) ? BYTES : TEXT,
  );
  return {
    columnNames: columnTypes.map((_, n) => `column${n}`),
    columnTypes,
    rows: rows.map((row) =>
      row.map((value) =>
        typeof value === "number" || typeof value === "bigint" ? String(value) : value,
      ),
    ),
  };
}

/** postgres.js. Its types are not named here, because version 4 is an ES module. */
import { listenerOf } from "../consumer/listener";
import { within } from "../consumer/waiting";
import { numbered } from "../database";
import type { OwnDriver } from "../driver";
import { endedError } from "../lease";
import { Savepoints } from "../savepoints";
import { connectLike } from "./postgres-listener";

type Callback = (tx: Sql) => unknown;

/** A pool has `begin`, and a transaction has `savepoint`. */
interface Sql {
  options?: object;
  unsafe(
    text: string,
    values: unknown[],
  ): { values(): Promise<unknown[][] & { columns?: { name: string }[] | null }> };
  begin(mode: string, callback: Callback): Promise<unknown>;
  savepoint?(...parameters: unknown[]): Promise<unknown>;
}

const SENDING = new Set<unknown>(["unsafe", "file", "notify", "savepoint"]);
/**
 * Version 3 can queue its ROLLBACK behind a failed statement, and never sends it if the transaction
 * has already ended. A shorter wait would more often return before a slow rollback.
 */
const ROLLBACK_TIMEOUT_MS = 10_000;

export const driver: OwnDriver<Sql> = {
  dialect: () => "postgresql",
  async query(sql, statement) {
    const rows = await sql.unsafe(numbered(statement), [...statement.values]).values();
    // The option `transform` may have renamed the columns. Each of ours is one lowercase word.
    const names = (rows.columns ?? []).map(({ name }) => name.toLowerCase());
    return Array.from(rows, (row) => Object.fromEntries(names.map((name, n) => [name, row[n]])));
  },
  inTransaction: (sql) => ("savepoint" in sql || "release" in sql ? "ask" : "no"),
  outlivesTransaction: (sql) => "savepoint" in sql,
  transaction: (sql, work, { isolation }) =>
    lend((callback) => sql.begin(isolation ? `isolation level ${isolation}` : "", callback), work),
  shortcuts: (sql) => ({
    listener: listenerOf(sql, (events) => connectLike(sql, events)),
    // Any error fails a transaction, unless it occurs in one of the library's own savepoints.
    savepoint: (tx, work) => tx.savepoint && lend(tx.savepoint.bind(tx), work),
  }),
  hint: "pass the tx of sql.begin(async (tx) => ...)",
};

/**
 * Version 3 keeps sending a transaction's statements after its end or the loss of its connection,
 * when that may have another borrower. This includes its own ROLLBACK, once a callback settles.
 */
async function lend<T>(
  begin: (callback: Callback) => Promise<unknown>,
  work: (tx: Sql) => Promise<T>,
): Promise<T> {
  let [isOpen, isReleased] = [true, false];
  let working: Promise<T> | undefined;
  const savepoints = new Savepoints();

  const scoped =
    (callback: Callback): Callback =>
    async (tx) => {
      try {
        const result = callback(view(tx));
        return await (Array.isArray(result) ? Promise.all(result) : result);
      } finally {
        if (isReleased) await new Promise(() => undefined);
      }
    };
  const view = (tx: Sql): Sql =>
    new Proxy(tx, {
      apply(target, self, parameters): unknown {
        if (!isOpen) throw endedError();
        const [strings] = parameters as [Partial<TemplateStringsArray> | undefined];
        if (strings?.raw) savepoints.note(strings[0]);
        return Reflect.apply(target as never, self, parameters);
      },
      get(target, name): unknown {
        if (!isOpen && SENDING.has(name)) throw endedError();
        if (name === "unsafe") {
          return (...given: Parameters<Sql["unsafe"]>) => {
            savepoints.note(given[0]);
            return target.unsafe(...given);
          };
        }
        if (name !== "savepoint") return Reflect.get(target, name);
        return (...given: unknown[]) => {
          const parameters = given.map((one) =>
            typeof one === "function" ? scoped(one as Callback) : one,
          );
          return savepoints.run(() => {
            if (!isOpen) throw endedError();
            return Promise.race([target.savepoint?.(...parameters), ending]);
          });
        };
      },
    });

  const ending = new Promise((resolve, reject) => {
    const run: Callback = (tx) => {
      working = work(tx)
        .then((result) => (savepoints.check(), result))
        .finally(() => (isOpen = false));
      working.catch(() => within(ROLLBACK_TIMEOUT_MS, begun).then(() => working)).catch(reject);
      return working;
    };
    const begun = begin(scoped(run));
    begun.then(resolve, reject);
  });
  try {
    return (await ending) as T;
  } finally {
    [isOpen, isReleased] = [false, true];
    // A lost connection settles `begin` early. The handler must not run beside its retry.
    await working;
  }
}

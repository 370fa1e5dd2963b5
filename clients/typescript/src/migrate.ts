/** Installs or upgrades the schema. */
import { mysqlErrno, SetupError, sqlState } from "./errors";
import { activeFake } from "./fake-switch";
import { rowsOf } from "./mysql";
import { mysqlScript, postgresScript } from "./scripts";

/** Sends text unchanged, and returns its rows. */
export type Run = (text: string) => Promise<unknown[]>;

/** A connection or pool of mysql2, with either of its APIs. */
interface MySqlHandle {
  promise?(): MySqlHandle;
  getConnection?(): Promise<MySqlHandle & { release(): void }>;
  query(options: object, values: []): Promise<[unknown, unknown]>;
}

const ALREADY_EXISTS = ["23505", "42P06", "42P07"];
const LOCK = "left(sha2(concat('outbox ', database()), 256), 64)";
const LOCK_TIMEOUT_SECONDS = 300;

export async function migratePostgres(run: (text: string) => PromiseLike<unknown>): Promise<void> {
  if (activeFake()) return;
  const script = postgresScript();
  try {
    await run(script);
  } catch (error) {
    // The script locks a table of the schema, so two first installs race to create it.
    if (!ALREADY_EXISTS.includes(sqlState(error) ?? "")) throw error;
    await run(script).then(undefined, (again: unknown) => {
      throw sqlState(again) === "25P02" ? error : again;
    });
  }
}

/** Runs the script on one connection, because it changes the session and restores it. */
export async function migrateMySql(client: object): Promise<void> {
  if (activeFake()) return;
  const handle = (client as MySqlHandle).promise?.() ?? (client as MySqlHandle);
  const borrowed = await handle.getConnection?.();
  const run: Run = async (sql) => {
    const options = { sql, rowsAsArray: false, nestTables: false };
    return rowsOf((await (borrowed ?? handle).query(options, []))[0]);
  };
  try {
    if (await isCurrentOnMySql(run)) return;
    // The snapshot and the metadata locks of an open transaction would outlast the wait.
    await run("commit");
    await withLock(run, async () => {
      if (!(await isCurrentOnMySql(run))) await runScript(run);
    });
  } finally {
    borrowed?.release();
  }
}

export async function isCurrentOnMySql(run: Run): Promise<boolean> {
  try {
    const rows = await run(`
      select 1 as found from information_schema.routines
      where routine_schema = database() and routine_name = 'outbox_enqueue_bytes'
        and (select max(version) from outbox_migrations) >= ${mysqlScript().version}`);
    return rows.length > 0;
  } catch (error) {
    // 1054: the application has a table of that name, which the script reports.
    if (mysqlErrno(error) === 1146 || mysqlErrno(error) === 1054) return false;
    throw error;
  }
}

async function withLock(run: Run, work: () => Promise<void>): Promise<void> {
  const [row] = await run(`select concat(get_lock(${LOCK}, ${LOCK_TIMEOUT_SECONDS})) as locked`);
  if (String(Object.values(row ?? {})[0]) !== "1") {
    throw new SetupError(
      `another session has been migrating the outbox for ${LOCK_TIMEOUT_SECONDS} s. ` +
        "Hint: end that session or wait for it, then try again",
    );
  }
  await followedBy(work, () => run(`do release_lock(${LOCK})`));
}

/** The first statement saves the session's settings, and the last one restores them. */
async function runScript(run: Run): Promise<void> {
  const { statements } = mysqlScript();
  const [save, restore] = [statements.shift() as string, statements.pop() as string];
  await run(save);
  await followedBy(
    async () => {
      for (const statement of statements) await run(statement);
    },
    () => run(restore),
  );
}

/** Like `finally`, but a failed cleanup does not hide the error of `work`. */
async function followedBy(
  work: () => Promise<void>,
  cleanup: () => Promise<unknown>,
): Promise<void> {
  try {
    await work();
  } catch (error) {
    await cleanup().catch(() => undefined);
    throw error;
  }
  await cleanup();
}

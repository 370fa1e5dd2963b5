/** Installs or upgrades the schema. */
import { checkInteger, rejectUnknown } from "./checks";
import { plain } from "./database";
import { isMySql, type OwnDriver, type Run } from "./driver";
import { mysqlErrno, SetupError, sqlState } from "./errors";
import { activeFake } from "./fake-switch";
import { mysqlScript, postgresScript } from "./scripts";

export interface MigrateOptions {
  /** The schema version that the application needs. A package with an older one changes nothing. */
  version?: number | undefined;
}

const ALREADY_EXISTS = ["23505", "42P06", "42P07"];
const LOCK = "left(sha2(concat('outbox ', database()), 256), 64)";
const LOCK_TIMEOUT_SECONDS = 300;

export async function migrate<Db, Tx>(
  driver: OwnDriver<Db, Tx>,
  handle: Db | Tx,
  { version, ...rest }: MigrateOptions,
): Promise<void> {
  rejectUnknown(rest);
  if (activeFake()) return;
  const onMySql = isMySql(driver.dialect(handle));
  if (version !== undefined) checkVersion(version, onMySql);
  if (driver.session) return await driver.session(handle, onMySql ? migrateMySql : migratePostgres);
  const on =
    (one: Db | Tx): Run =>
    (text) =>
      driver.query(one, plain(text));
  if (!onMySql) return await migratePostgres(on(handle));
  await driver.transaction(handle as Db, (tx) => migrateMySql(on(tx)), {});
}

function checkVersion(needed: number, onMySql: boolean): void {
  const { version } = onMySql ? mysqlScript() : postgresScript();
  if (checkInteger("version", needed, 1, 2 ** 31 - 1) <= version) return;
  throw new SetupError(
    `the application needs schema version ${needed}, but this package has version ${version} ` +
      `for ${onMySql ? "MySQL" : "PostgreSQL"}. Hint: upgrade the package commitsend`,
  );
}

async function migratePostgres(run: Run): Promise<void> {
  const { script } = postgresScript();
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

/** Needs one connection, because the script changes the session and restores it. */
async function migrateMySql(run: Run): Promise<void> {
  if (await isCurrentOnMySql(run)) return;
  // The snapshot and the metadata locks of an open transaction would outlast the wait.
  await run("commit");
  await withLock(run, async () => {
    if (!(await isCurrentOnMySql(run))) await runScript(run);
  });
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

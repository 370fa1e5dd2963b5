/** TypeORM on pg or mysql2. */
import type { DataSource, EntityManager, QueryRunner } from "typeorm";
import { listenerOf } from "../consumer/listener";
import type { Isolation } from "../database";
import { isSupported, type OwnDriver } from "../driver";
import { EndedTransactionError, spoilsConnection } from "../errors";
import { endedError } from "../lease";
import { Savepoints, takeTurns, unfinishedError } from "../savepoints";
import type { PoolUsage } from "../transaction";
import {
  borrowingFrom,
  type Connection,
  destroy,
  send,
  sendingThrough,
  suspendAutocommit,
} from "./connection";
import * as mysql2 from "./mysql2";
import * as pg from "./pg";
import { connectLike } from "./pg-listener";
import { share, sourceOf } from "./typeorm-context";

export type Handle = DataSource | EntityManager | QueryRunner;

/** Opens a transaction at this level, and runs `work` in it. */
export type Begin = <T>(
  work: (manager: EntityManager) => Promise<T>,
  isolationLevel: Uppercase<Isolation> | undefined,
) => Promise<T>;

const DIALECTS: Record<string, string> = {
  postgres: "postgresql",
  mariadb: "mysql",
  sqlite: "SQLite",
  "better-sqlite3": "SQLite",
};

export function driverWith(custom?: Begin): OwnDriver<Handle, EntityManager> {
  return {
    dialect,
    ...sendingThrough(use),
    inTransaction(handle) {
      const runner = managerOf(handle).queryRunner;
      return runner && !runner.isReleased ? "ask" : "no";
    },
    transaction: (handle, work, { isolation }) => transaction(handle, work, isolation, custom),
    shortcuts(handle) {
      const source = sourceOf(managerOf(handle));
      return {
        savepoint: transaction,
        poolUsage: () => usageOf(source),
        listener: listenerOf(source.driver, (events) =>
          connectLike(Reflect.get(source.driver, "master"), events),
        ),
        ...borrowingFrom(source.driver, async () => {
          const runner = source.createQueryRunner();
          const connection = (await runner.connect()) as Connection;
          return {
            query: (statement) => send(connection, statement),
            release(discard) {
              if (discard) destroy(connection);
              void runner.release();
            },
          };
        }),
      };
    },
    hint: "pass the manager of dataSource.transaction(async (manager) => ...)",
  };
}

function managerOf(handle: Handle): EntityManager {
  const manager = (handle as Partial<DataSource> | undefined)?.manager ?? handle;
  if ("withRepository" in (Object(manager) as object)) return manager as EntityManager;
  throw new TypeError(
    "expected a DataSource, EntityManager or QueryRunner. Hint: for a mock, use FakeOutbox",
  );
}

function dialect(handle: Handle): string {
  const { type } = sourceOf(managerOf(handle)).options;
  return DIALECTS[type] ?? type;
}

function usageOf({ driver }: DataSource): PoolUsage | undefined {
  const { master, pool } = driver as { master?: object; pool?: object };
  return master ? pg.usageOf(master as never) : pool && mysql2.usageOf(pool);
}

async function use<T>(handle: Handle, work: (connection: Connection) => Promise<T>): Promise<T> {
  const manager = managerOf(handle);
  const given = manager.queryRunner;
  if (given?.isReleased) throw endedError();
  const runner = given ?? sourceOf(manager).createQueryRunner();
  try {
    const connection = (await runner.connect()) as Connection;
    // TypeORM also releases a runner whose connection is lost.
    if (runner.isReleased) throw endedError();
    savepointsByRunner.get(runner)?.note();
    return await work(connection);
  } finally {
    if (!given) await runner.release();
  }
}

async function transaction<T>(
  handle: Handle,
  work: (manager: EntityManager) => Promise<T>,
  isolation?: Isolation,
  custom?: Begin,
): Promise<T> {
  const parent = managerOf(handle);
  const level = isolation?.toUpperCase() as Uppercase<Isolation> | undefined;
  const hasOwnRunner = parent.queryRunner === undefined && isSupported(dialect(parent));
  let unblock: (() => void) | undefined;

  async function run(manager: EntityManager): Promise<T> {
    const runner = manager.queryRunner;
    if (!runner?.isTransactionActive) {
      throw new TypeError("begin opened no transaction. Hint: pass its manager to the callback");
    }
    if (!hasOwnRunner) return await share(manager, level, work);
    const connection = (await runner.connect()) as Connection;
    try {
      await cleanOnRelease(runner, connection);
      const savepoints = watchSavepoints(runner);
      const result = await atSameDepth(runner, () => share(manager, level, work));
      savepoints?.check();
      return result;
    } catch (error) {
      unblock = allowOnlyRollback(runner);
      if (spoilsConnection(error)) destroy(connection);
      throw error;
    }
  }

  try {
    if (custom) return await custom(run, level);
    return await (level ? parent.transaction(level, run) : parent.transaction(run));
  } finally {
    unblock?.();
  }
}

/** With a nested transaction open, TypeORM's commit would only release its savepoint. */
async function atSameDepth<T>(runner: QueryRunner, work: () => Promise<T>): Promise<T> {
  const depth = (): unknown => Reflect.get(runner, "transactionDepth");
  const before = depth();
  const result = await work();
  if (!runner.isTransactionActive) throw new EndedTransactionError();
  if (depth() === before) return result;
  throw unfinishedError();
}

const savepointsByRunner = new WeakMap<QueryRunner, Savepoints>();

/** Returns `undefined` if `begin` has joined a transaction that is watched already. */
function watchSavepoints(runner: QueryRunner): Savepoints | undefined {
  if (savepointsByRunner.has(runner)) return undefined;
  const savepoints = new Savepoints();
  savepointsByRunner.set(runner, savepoints);
  takeTurns(savepoints, runner.manager);
  const query = runner.query.bind(runner) as (...parameters: unknown[]) => Promise<never>;
  runner.query = (...parameters: unknown[]) => {
    savepoints.note(parameters[0]);
    return query(...parameters);
  };
  return savepoints;
}

const cleaned = new WeakSet<QueryRunner>();

/** TypeORM has no hook for the release of the runner that it has opened for our transaction. */
async function cleanOnRelease(runner: QueryRunner, connection: Connection): Promise<void> {
  if (cleaned.has(runner)) return;
  cleaned.add(runner);
  const restore = await suspendAutocommit(connection);
  const release = runner.release.bind(runner);
  runner.release = async () => {
    if (runner.isReleased) return;
    if (runner.isTransactionActive) destroy(connection);
    else restore();
    await release();
  };
}

/** A write that a failed handler's other tasks queue after the ROLLBACK would commit by itself. */
function allowOnlyRollback(runner: QueryRunner): () => void {
  const query = runner.query.bind(runner);
  runner.query = (text: string) =>
    text.startsWith("ROLLBACK") ? query(text) : Promise.reject(endedError());
  return () => (runner.query = query);
}

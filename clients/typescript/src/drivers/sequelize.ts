/** Sequelize 6 on pg or mysql2. */
import type { Client } from "pg";
import type { Sequelize, Transaction } from "sequelize";
import { listenerOf } from "../consumer/listener";
import { isSupported, type OwnDriver } from "../driver";
import { EndedTransactionError, SetupError, spoilsConnection } from "../errors";
import type { PoolUsage } from "../transaction";
import {
  borrowingFrom,
  type Connection,
  destroy,
  send,
  sendingThrough,
  suspendAutocommit,
} from "./connection";
import { listenOn } from "./pg-listener";
import {
  ambientOf,
  hasFinished,
  type Internals,
  joinInHandlers,
  savepointsOf,
} from "./sequelize-context";

type Handle = Sequelize | Transaction;

interface Pool {
  /** Set with replication. */
  write?: Pool;
  /** Runs the hooks, which may supply credentials. */
  _factory: { create(): Promise<Client> };
  maxSize: number;
  using: number;
  waiting: number;
}

const DIALECTS: Record<string, string> = { postgres: "postgresql", sqlite: "SQLite" };

export const driver: OwnDriver<Handle, Transaction> = {
  dialect,
  ...sendingThrough(use),
  inTransaction(handle) {
    const current = transactionOf(handle);
    return current && !hasFinished(current) ? "ask" : "no";
  },
  transaction(handle, work, { isolation }) {
    const level: object = isolation ? { isolationLevel: isolation.toUpperCase() } : {};
    const options = { ...level, transaction: null };
    joinInHandlers(sequelizeOf(handle));
    return sequelizeOf(handle).transaction(options, (tx) =>
      isSupported(dialect(handle)) ? supervise(tx as Internals, work) : work(tx),
    );
  },
  shortcuts(handle) {
    const sequelize = sequelizeOf(handle);
    const manager = sequelize.connectionManager;
    return {
      savepoint(tx, work) {
        joinInHandlers(sequelize);
        return sequelize.transaction({ transaction: transactionOf(tx) ?? null }, work);
      },
      poolUsage: () => usageOf(poolOf(sequelize)),
      listener: listenerOf(manager, async (events) =>
        listenOn(await poolOf(sequelize)._factory.create(), events),
      ),
      ...borrowingFrom(manager, async () => {
        const connection = await borrow(sequelize);
        return {
          query: (statement) => send(connection, statement),
          release(discard) {
            if (!discard) return manager.releaseConnection(connection);
            destroy(connection);
            manager.destroyConnection(connection).catch(() => undefined);
          },
        };
      }),
    };
  },
  hint: "pass the transaction of sequelize.transaction(async (transaction) => ...)",
};

function sequelizeOf(handle: Handle): Sequelize {
  const sequelize = (handle as Partial<Internals> | undefined)?.sequelize ?? handle;
  if ("getDialect" in (Object(sequelize) as object)) return sequelize as Sequelize;
  throw new TypeError(
    "expected a Sequelize instance or transaction. Hint: pass transaction, not { transaction }",
  );
}

function dialect(handle: Handle): string {
  const name = sequelizeOf(handle).getDialect();
  if (name !== "mariadb") return DIALECTS[name] ?? name;
  throw new SetupError(
    'Sequelize\'s dialect "mariadb" is not supported. Hint: use "mysql", which works with MariaDB',
  );
}

/** After `Sequelize.useCLS`, an instance stands for the caller's transaction. */
function transactionOf(handle: Handle): Internals | undefined {
  if ("afterCommit" in handle) return handle as Internals;
  return ambientOf(sequelizeOf(handle));
}

function poolOf({ connectionManager }: Sequelize): Pool {
  const pool = Reflect.get(connectionManager, "pool") as Pool;
  return pool.write ?? pool;
}

function usageOf({ maxSize, using, waiting }: Pool): PoolUsage {
  return { size: maxSize, used: using, waiting };
}

function borrow({ connectionManager }: Sequelize): Promise<Connection> {
  return connectionManager.getConnection({ type: "write" }) as Promise<Connection>;
}

async function use<T>(handle: Handle, work: (connection: Connection) => Promise<T>): Promise<T> {
  const current = transactionOf(handle);
  if (current && hasFinished(current)) throw new EndedTransactionError();
  if (current) savepointsOf(current)?.note();
  if (current) return await work(current.connection);
  const sequelize = sequelizeOf(handle);
  const connection = await borrow(sequelize);
  try {
    return await work(connection);
  } finally {
    sequelize.connectionManager.releaseConnection(connection);
  }
}

/** Sequelize has no hook for the release of the connection of our transaction. */
async function supervise<T>(tx: Internals, work: (tx: Transaction) => Promise<T>): Promise<T> {
  const restore = await suspendAutocommit(tx.connection);
  const cleanup = tx.cleanup.bind(tx);
  tx.cleanup = () => {
    restore();
    cleanup();
  };
  try {
    const result = await work(tx);
    await savepointsOf(tx)?.settle();
    savepointsOf(tx)?.check();
    return result;
  } catch (error) {
    // A nested transaction that still runs would keep writing on the pool's connection.
    const isShared = savepointsOf(tx)?.isIdle === false;
    if ((isShared || spoilsConnection(error)) && !hasFinished(tx)) {
      for (const each of [tx, ...tx.savepoints]) each.finished ??= "rollback";
      destroy(tx.connection);
      await tx.forceCleanup();
    }
    throw error;
  }
}

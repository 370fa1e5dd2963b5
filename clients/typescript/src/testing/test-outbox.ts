import { rejectUnknown } from "../checks";
import { type Database, schemaOf, type SchemaOption } from "../database";
import { activeFake } from "../fake-switch";
import { linkTo } from "./link";
import { InProcessOutbox } from "./outbox";
import { SqlStore } from "./sql-store";

/** Delivers the messages that a test enqueues in PostgreSQL or MySQL to its handlers. */
export class TestOutbox<Tx> extends InProcessOutbox<Tx> {
  /** Sees what is committed from now on. Each handler runs in a transaction of its own. */
  static start<Tx>(database: Database<Tx>, options?: SchemaOption): Promise<TestOutbox<Tx>>;
  /** Sees what is enqueued from now on. In an open transaction, handlers run in savepoints. */
  static start<Tx extends object>(connection: Tx, options?: SchemaOption): Promise<TestOutbox<Tx>>;
  static async start(connection: object, options: SchemaOption = {}): Promise<TestOutbox<unknown>> {
    if (activeFake()) {
      throw new Error(
        "TestOutbox would see no messages, because a FakeOutbox is on. " +
          "Hint: call FakeOutbox.current().stop() first",
      );
    }
    const store = storeOf(connection, options);
    return new TestOutbox(store, await store.lastSeq());
  }
}

/** Deletes all messages, timers, dedup keys and inbox entries of a database for tests. */
export async function reset(connection: object, options: SchemaOption = {}): Promise<void> {
  await storeOf(connection, options).clear();
}

function storeOf(connection: object, { schema, ...rest }: SchemaOption): SqlStore<unknown> {
  rejectUnknown(rest);
  const link = linkTo(connection);
  return new SqlStore(link, link.isMySql ? "mysql" : schemaOf({ schema }));
}

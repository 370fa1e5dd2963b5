import assert from "node:assert/strict";
import { randomUUID } from "node:crypto";
import { describe, it } from "node:test";
import { applyOnce, handlers, PermanentError } from "commitsend";
import * as withKnex from "commitsend/knex";
import * as withPg from "commitsend/pg";
import { FakeOutbox, runHandler, TestOutbox } from "commitsend/testing";
import knex from "knex";
import pg from "pg";
import { testInProcess } from "./in-process.mjs";

const { enqueue } = withPg;

async function withFake(work, options) {
  const fake = FakeOutbox.start(options);
  try {
    await work(fake, undefined);
  } finally {
    fake.stop();
  }
}

describe("FakeOutbox", () => {
  testInProcess(withPg, withFake);

  it("receives calls only between start and stop, and may be nested", async () => {
    await withFake(async (outer) => {
      await withFake(() => enqueue(null, "inner", 1));
      await withKnex.enqueueMany(null, [{ topic: "outer", payload: 1 }]);
      assert.equal(FakeOutbox.current(), outer);
      assert.deepEqual(
        (await outer.enqueued()).map(({ topic }) => topic),
        ["outer"],
      );
      await assert.rejects(TestOutbox.start({}), /a FakeOutbox is on/);
    });
    assert.throws(() => FakeOutbox.current(), /no fake is on/);
    await assert.rejects(enqueue(new pg.Pool(), "t", 1), /outside a transaction/);
  });

  it("checks arguments, and serves the recorder", () =>
    withFake(async (fake) => {
      await assert.rejects(enqueue(null, "t", 1, { kye: 1 }), /unknown option "kye"/);
      await assert.rejects(withPg.accept(null, { consumer: "c" }), /must be a UUID/);
      await assert.rejects(withPg.erase(null, { keys: [1] }), /cannot erase/);
      for (const { migrate } of [withPg, withKnex]) await migrate(null);
      await assert.rejects(fake.advance(-1), RangeError);
      assert.throws(() => fake.subscribe(() => {}), /needs a topic/);
      await enqueue(null, "t", 1);
      const [mark, at] = [await withPg.markOutbox(null), new Date("2100-01-01")];
      await enqueue(null, "t", 2);
      await withPg.setTimer(null, "n", "t", 3, { at });
      assert.deepEqual(
        (await withPg.enqueuedSince(null, mark)).map((m) => m.json()),
        [2],
      );
      assert.deepEqual((await withPg.pendingTimer(null, "n")).deliverAfter, at);
    }));

  it("undoes a failed applyOnce, and not a concurrent one", () =>
    withFake(
      async (fake) => {
        const database = withPg.database(new pg.Pool());
        const [a, b] = [1, 2].map(() => ({ consumer: "c", messageId: randomUUID() }));
        const apply = (entry) => applyOnce(database, entry, (tx) => enqueue(tx, tx, 1));
        const failing = applyOnce(database, a, async (tx) => {
          await enqueue(tx, "undone", 1);
          await other;
          throw new Error("fails");
        });
        const other = apply(b);
        await assert.rejects(failing, /fails/);
        assert.deepEqual([await other, await apply(b), await apply(a)], [true, false, true]);
        assert.deepEqual(
          (await fake.enqueued()).map(({ topic }) => topic),
          ["mock", "mock"],
        );
      },
      { tx: "mock" },
    ));

  it("stops handlers that keep enqueueing", () =>
    withFake(async (fake) => {
      fake.subscribe((_, tx) => enqueue(tx, "t", 1), "t");
      await enqueue(null, "t", 1);
      await assert.rejects(fake.drain(), /after 10,000 deliveries/);
      assert.equal((await fake.enqueued()).length, 10_001);
    }));

  it("is named by the error about SQLite", async () => {
    const sqlite = knex({ client: "sqlite3", useNullAsDefault: true });
    const enqueuing = withKnex.enqueue(sqlite, "t", 1, { allowAutocommit: true });
    await assert.rejects(enqueuing, /^SetupError: .* not SQLite. Hint: .*FakeOutbox.start/);
  });
});

it("runHandler sends the payload through JSON, and rethrows the handler's error", async () => {
  const [id, calls] = [randomUUID(), []];
  const table = handlers().on("a", (value, tx, m) =>
    calls.push(value, tx, m.id, m.keyText, m.attempt),
  );
  await runHandler(table, "tx", "t", { at: new Date(0) }, { type: "a", key: 7, id, attempt: 3 });
  assert.deepEqual(calls, [{ at: "1970-01-01T00:00:00.000Z" }, "tx", id, "7", 3]);
  await assert.rejects(runHandler(table, null, "t", 1), PermanentError);
});

it("runHandler passes its tx to a closing transaction, and reports a swallowed failure", async () => {
  const handler = (_, delivery) => delivery.transaction(assert.fail).catch(() => {});
  await assert.rejects(runHandler(handler, "my tx", "t", 1, { transactional: false }), /my tx/);
});

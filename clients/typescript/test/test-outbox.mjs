// TestOutbox, for each library of one database.
import assert from "node:assert/strict";
import { randomUUID } from "node:crypto";
import { describe, it } from "node:test";
import { reset, TestOutbox } from "commitsend/testing";
import { testInProcess } from "./in-process.mjs";

/** `connect()` returns a single connection, and `addDestination` is a statement. */
export function testTestOutbox(server, libraries, { connect, addDestination }) {
  for (const [library, { module, outside, database, transaction, run }] of Object.entries(
    libraries,
  )) {
    /** Also checks that nothing has committed the test's transaction. */
    async function rolledBack(work) {
      const [end, mark] = [new Error("roll back"), await module.markOutbox(outside)];
      await transaction(async (tx) => {
        await reset(tx);
        await work(await TestOutbox.start(tx), tx);
        throw end;
      }).catch((error) => assert.ifError(error === end ? null : error));
      assert.deepEqual(await module.enqueuedSince(outside, mark), []);
    }

    describe(`TestOutbox on ${server} with ${library}`, () => {
      testInProcess(module, rolledBack);

      it("keeps the test's transaction usable after a database error", () =>
        rolledBack(async (outbox, tx) => {
          outbox.subscribe((m, tx) => m.attempt > 1 || run(tx, "delete from missing"), "t");
          await module.enqueue(tx, "t", 1);
          await assert.rejects(outbox.drain(), /missing/);
          assert.equal(await outbox.drain(), 1);
        }));

      it("does not reset a store that has a destination", () =>
        rolledBack(async (outbox, tx) => {
          await module.enqueue(tx, "t", 1);
          await run(tx, addDestination);
          await assert.rejects(outbox.reset(), /^Error: reset rejects a store that has destin/);
          assert.equal((await outbox.enqueued()).length, 1);
        }));

      it("commits each handler if no transaction is open", async () => {
        for (const handle of [database, outside]) await commitsEach(module, handle, outside);
      });
    });
  }

  it(`TestOutbox opens transactions on a single connection to ${server}`, async (t) => {
    const [{ module, outside }] = Object.values(libraries);
    const connection = await connect();
    t.after(() => connection.end());
    await commitsEach(module, connection, outside);
  });
}

async function commitsEach({ enqueue, setTimer, markOutbox, enqueuedSince }, handle, outside) {
  await reset(handle);
  const [outbox, mark] = [await TestOutbox.start(handle), await markOutbox(outside)];
  outbox.subscribe((_, tx) => enqueue(tx, "done", 2), "t");
  await setTimer(outside, randomUUID(), "t", 1, { afterMs: 0, allowAutocommit: true });
  assert.equal(await outbox.drain({ twice: true }), 1);
  const topics = (await enqueuedSince(outside, mark)).map(({ topic }) => topic);
  assert.deepEqual(topics, ["t", "done"]);
}

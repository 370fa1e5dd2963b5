// An enqueue that returns an ID is in the caller's open transaction. A transaction helper that
// returns has committed.
import assert from "node:assert/strict";
import { describe, it } from "node:test";
import { libraries, pool, raise } from "./support.mjs";

const OUTSIDE = /outside a transaction/;
const { enqueuedSince, markOutbox } = libraries.pg.module;

async function expectNoMessage(work) {
  const mark = await markOutbox(pool);
  await work();
  assert.deepEqual(await enqueuedSince(pool, mark), []);
}

for (const [name, { module, database, transaction, run, dropsLateStatements }] of Object.entries(
  libraries,
)) {
  const { enqueue, enqueueMany } = module;

  describe(`transactions with ${name}`, () => {
    for (const [owner, begin] of [
      ["its own", transaction],
      ["our", database.transaction],
    ]) {
      it(`${owner} helper leaves no message beside a failing sibling`, () =>
        expectNoMessage(async () => {
          let siblings;
          const failing = begin((tx) => {
            const later = async () => {
              await run(tx, "select 1");
              await enqueue(tx, "t", {});
            };
            const tasks = [enqueue(tx, "t", {}), later()];
            siblings = Promise.allSettled(tasks);
            return Promise.all([...tasks, Promise.reject(new Error("a check failed"))]);
          });
          await assert.rejects(failing, /a check failed/);
          if (dropsLateStatements && begin === transaction)
            await begin((tx) => run(tx, "select 1"));
          else assert.equal((await siblings)[1].status, "rejected");
        }));

      it(`${owner} helper's handle enqueues nothing after the callback`, async () => {
        const leaked = await begin(async (tx) => {
          await enqueue(tx, "t", {});
          return { tx };
        });
        await expectNoMessage(async () => {
          await assert.rejects(enqueue(leaked.tx, "t", {}));
          // The pool lends the same connection again.
          await begin(async (tx) => {
            await run(tx, "select pg_current_xact_id()");
            await assert.rejects(enqueue(leaked.tx, "t", {}));
          });
        });
      });
    }

    it("enqueues nothing after a COMMIT or ROLLBACK in plain SQL", () =>
      expectNoMessage(async () => {
        for (const end of ["commit", "rollback"]) {
          const ending = database.transaction(async (tx) => {
            await run(tx, end);
            await assert.rejects(enqueue(tx, "t", {}), OUTSIDE);
            await assert.rejects(enqueueMany(tx, [{ topic: "t", payload: {} }]), OUTSIDE);
          });
          await assert.rejects(ending, /ended its transaction/);
        }
      }));

    it("rejects a transaction that an ignored error has aborted", () =>
      expectNoMessage(async () => {
        const ignoring = database.transaction(async (tx) => {
          await enqueue(tx, "t", {});
          await run(tx, raise("22012")).catch(() => {});
        });
        await assert.rejects(ignoring, /ignored a database error/);
      }));

    it("enqueues after the rollback of a savepoint", async () => {
      const mark = await markOutbox(pool);
      const id = await database.transaction(async (tx) => {
        await run(tx, "savepoint s");
        await enqueue(tx, "t", {});
        await run(tx, "rollback to savepoint s");
        return await enqueue(tx, "t", {});
      });
      assert.deepEqual(
        (await enqueuedSince(pool, mark)).map((each) => each.id),
        [id],
      );
    });
  });
}

describe("transactions on a pg client", () => {
  const { enqueue } = libraries.pg.module;

  it("enqueue nothing after a ROLLBACK that is still on its way", (test) =>
    expectNoMessage(async () => {
      const client = await pool.connect();
      test.after(() => client.release());
      await client.query("begin");
      await Promise.all([
        client.query("rollback"),
        assert.rejects(enqueue(client, "t", {}), OUTSIDE),
      ]);
    }));
});

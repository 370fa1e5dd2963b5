// The view that `joinTransactions` returns, and TypeORM's nested transactions.
import assert from "node:assert/strict";
import { randomUUID } from "node:crypto";
import { EventEmitter, once } from "node:events";
import { describe, it } from "node:test";
import { enqueue, joinTransactions } from "commitsend/typeorm";
import { Repository } from "typeorm";
import { Effect } from "./libraries.mjs";

export function testTypeOrm(server, { outside, database }) {
  const view = joinTransactions(outside);
  const subclass = new (class extends Repository {})(Effect, view.createEntityManager());
  const count = (name) => outside.manager.countBy(Effect, { name });
  const failing = (work) =>
    assert.rejects(
      database.transaction(async (tx) => {
        await work(tx);
        throw new Error("declined");
      }),
      /declined/,
    );
  const writes = {
    "a repository that is first used there": (name) =>
      view.getRepository(Effect).createQueryBuilder().insert().values({ name }).execute(),
    "a repository's subclass": (name) => subclass.save({ name }),
    "a raw query": (name) => view.query(`insert into effect values ('${name}')`),
    "a query builder": (name) =>
      view.createQueryBuilder().insert().into(Effect).values({ name }).execute(),
    "a service's transaction": (name) => view.transaction((tx) => tx.insert(Effect, { name })),
  };

  describe(`joined transactions on ${server} with TypeORM`, () => {
    for (const [way, write] of Object.entries(writes)) {
      it(`include ${way}`, async () => {
        const [lost, kept, alone] = [randomUUID(), randomUUID(), randomUUID()];
        await Promise.all([failing(() => write(lost)), database.transaction(() => write(kept))]);
        await write(alone);
        assert.deepEqual(await Promise.all([lost, kept, alone].map(count)), [0, 1, 1]);
      });
    }

    it("let the view enqueue, and leave the data source as it is", () =>
      failing(async () => {
        await enqueue(view, "t", 1);
        await assert.rejects(enqueue(outside, "t", 1), /outside a transaction/);
      }));

    it("reject a service that needs a higher level", async () => {
      const service = () => view.transaction("SERIALIZABLE", async () => "ran");
      const at = (isolation) => database.transaction(service, { isolation });
      await assert.rejects(at("read committed"), /cannot join .* Hint: .*"serializable"/);
      assert.equal(await at("serializable"), "ran");
    });

    it("keep a failed handler's other task from writing", async () => {
      const name = randomUUID();
      let task;
      await failing(() => {
        const write = () => subclass.insert({ name });
        task = assert.rejects(view.query("select 1").then(write)).then(() => assert.rejects(write));
      });
      await task;
      assert.equal(await count(name), 0);
    });

    it("do not report a commit while a nested transaction is open", async () => {
      const [name, events] = [randomUUID(), new EventEmitter()];
      const unfinished = database.transaction(async (tx) => {
        await subclass.insert({ name });
        void tx.transaction(() => new Promise(() => events.emit("nested")));
        await once(events, "nested");
      });
      await assert.rejects(unfinished, /inside a nested transaction/);
      await database.transaction(async () => {});
      assert.equal(await count(name), 0);
    });
  });
}

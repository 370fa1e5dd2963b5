// Services that open nested transactions in a handler, also at the same time.
import assert from "node:assert/strict";
import { AsyncLocalStorage } from "node:async_hooks";
import { randomUUID } from "node:crypto";
import { after, before, describe, it } from "node:test";
import { setTimeout } from "node:timers/promises";
import { applyOnce } from "commitsend";
import { joinTransactions } from "commitsend/typeorm";
import { Sequelize } from "sequelize";
import { consumeFromMemory, message } from "./source.mjs";

const insert = (name) => `insert into effect values ('${name}')`;
const names = (count) => Array.from({ length: count }, () => randomUUID());

/** How a service nests a transaction, given the library's entry and the caller's transaction. */
const NESTING = {
  TypeORM: (_, tx, work) => tx.transaction(work),
  "TypeORM's view": ({ outside }, _, work) => joinTransactions(outside).transaction(work),
  Sequelize: ({ outside }, _, work) => outside.transaction(work),
  Drizzle: (_, tx, work) => tx.transaction(work),
  Knex: (_, tx, work) => tx.transaction(work),
  "postgres.js": (_, tx, work) => tx.savepoint(work),
};

function gate() {
  let open;
  return Object.assign(new Promise((resolve) => (open = resolve)), { open });
}

export function testNested(server, libraries, effects) {
  const stored = (all) => Promise.all(all.map(effects));

  describe(`nested transactions on ${server}`, { timeout: 300_000 }, () => {
    before(() => {
      joinTransactions(libraries.TypeORM.outside);
      const context = new AsyncLocalStorage();
      Sequelize.useCLS({
        run: (work) => context.run(new Map(context.getStore()), work),
        bind: AsyncLocalStorage.bind,
        get: (key) => context.getStore()?.get(key),
        set: (key, value) => context.getStore().set(key, value),
      });
    });
    after(() => delete Sequelize._cls);

    for (const [title, nesting] of Object.entries(NESTING)) {
      const library = libraries[title.replace("'s view", "")];
      if (!library) continue;
      const { database, module, run } = library;
      const nest = (tx, work) => nesting(library, tx, work);
      const handle = (handler) =>
        applyOnce(database, { consumer: "c", messageId: randomUUID() }, handler);

      it(`${title} keeps concurrent ones apart, at any depth`, async () => {
        const all = names(4);
        const service = (tx, outer, inner, fails) =>
          nest(tx, async (own) => {
            await run(own, insert(outer));
            await nest(own, async (deeper) => await run(deeper, insert(inner)));
            if (fails) throw new Error("sold out");
          });
        await handle(async (tx) => {
          const calls = [service(tx, all[0], all[1], true), service(tx, all[2], all[3], false)];
          const ends = await Promise.allSettled(calls);
          assert.deepEqual(
            ends.map(({ reason }) => reason?.message),
            ["sold out", undefined],
          );
        });
        assert.deepEqual(await stored(all), [0, 0, 1, 1]);
      });

      it(`${title} commits unless a rollback has undone another task's write`, async () => {
        const overlap = (statement, fails) =>
          handle(async (tx) => {
            const [entered, written] = [gate(), gate()];
            const service = nest(tx, async () => {
              entered.open();
              await written;
              if (fails) throw new Error("sold out");
            });
            await entered;
            await statement(tx);
            written.open();
            await service.catch(() => {});
          });
        const [lost, kept] = names(2);
        const UNDONE = /undid what another task had written/;
        await assert.rejects(
          overlap((tx) => run(tx, insert(lost)), true),
          UNDONE,
        );
        await assert.rejects(
          overlap((tx) => module.enqueue(tx, "t", 1), true),
          UNDONE,
        );
        await overlap((tx) => run(tx, "select 1"), true);
        await overlap((tx) => run(tx, insert(kept)), false);
        assert.deepEqual(await stored([lost, kept]), [0, 1]);
      });
    }

    const { database, outside: sequelize } = libraries.Sequelize;
    const write = (name) => sequelize.query(insert(name));

    it("Sequelize rolls a service back with the handler, and defers its hooks", async () => {
      const [all, hooks] = [names(2), []];
      const handler = async ({ attempt }) => {
        await sequelize.transaction(async (tx) => {
          tx.afterCommit(async () => hooks.push(await stored(all)));
          await write(all[attempt - 1]);
        });
        assert.equal(attempt, 2);
      };
      assert.deepEqual(await consumeFromMemory([message()], { database, handler }), []);
      assert.deepEqual(hooks, [[0, 1]]);
    });

    it("Sequelize waits for a service that was not awaited, and stops a failed handler's", async () => {
      const [late, failed] = names(2);
      const entry = () => ({ consumer: "c", messageId: randomUUID() });
      await applyOnce(database, entry(), () => {
        void sequelize.transaction(() => setTimeout(20).then(() => write(late)));
      });
      const [entered, ended] = [gate(), gate()];
      let service;
      const failing = applyOnce(database, entry(), async () => {
        service = sequelize.transaction(() => (entered.open(), ended.then(() => write(failed))));
        await entered;
        throw new Error("declined");
      });
      await assert.rejects(failing, /declined/);
      ended.open();
      await assert.rejects(service, /rollback has been called/);
      assert.deepEqual(await stored([late, failed]), [1, 0]);
    });

    it("the consumer warns once of each transaction that has not joined", async () => {
      const warnings = async (library, handler) => {
        const lines = [];
        const logger = { info() {}, warn: (line) => lines.push(line), error() {} };
        const options = { database: library.database, handler, logger };
        assert.deepEqual(await consumeFromMemory([message(), message()], options), []);
        return lines.map((line) => /": (.*) has not joined/.exec(line)?.[1] ?? line);
      };
      const services = async () => {
        await sequelize.transaction({ transaction: null }, async () => {});
        await (await sequelize.transaction()).commit();
        await sequelize.transaction({ isolationLevel: "SERIALIZABLE" }, async () => {});
      };
      assert.deepEqual(await warnings(libraries.Sequelize, services), [
        "sequelize.transaction() without a callback",
        "sequelize.transaction at SERIALIZABLE",
      ]);
      const runner = () =>
        joinTransactions(libraries.TypeORM.outside).createQueryRunner().release();
      assert.deepEqual(await warnings(libraries.TypeORM, runner), ["createQueryRunner()"]);
      for (const library of Object.values(libraries)) {
        const second = () =>
          library.database.transaction(async () => {}, { isolation: "read committed" });
        assert.deepEqual(await warnings(library, second), ["database(...).transaction"]);
      }
    });
  });
}

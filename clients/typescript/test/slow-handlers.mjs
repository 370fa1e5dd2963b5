// Handlers without a transaction, cancellation and the pool, for each library of one database.
import assert from "node:assert/strict";
import { randomUUID } from "node:crypto";
import { describe, it } from "node:test";
import { setImmediate } from "node:timers/promises";
import { applyOnce, PermanentError, signalOf } from "commitsend";
import { append, start } from "./queue.mjs";
import { consumeFromMemory, message } from "./source.mjs";

/** The default of each library. */
const POOL_SIZE = 10;

/** Opens when `arrive` has been called `count` times. */
function latch(count = 1) {
  let open;
  const opened = new Promise((resolve) => (open = resolve));
  return { opened, arrive: () => (--count === 0 && open(), opened) };
}

/** `sleep` is a statement that takes an hour, and `sleepers()` counts the sessions that run it. */
export function testSlowHandlers(server, libraries, { sleep, sleepers, effects }) {
  for (const [library, { database, run, hidesPool }] of Object.entries(libraries)) {
    describe(`slow handlers on ${server} with ${library}`, { timeout: 300_000 }, () => {
      it("run without a transaction, more at once than the pool has connections", async () => {
        const [keys, ids] = [[..."abcdefghijkl"], []];
        const all = latch(keys.length);
        const consumer = await start(database, keys, {
          transactional: false,
          workers: keys.length,
          async handler({ id }, { transaction }) {
            const closes = ids.push(id) % 2 === 0;
            await all.arrive();
            if (closes) await transaction((tx) => run(tx, `insert into effect values ('${id}')`));
          },
        });
        await all.opened;
        await consumer.stop();
        for (const [n, messageId] of ids.entries()) {
          await applyOnce(database, { consumer: consumer.name, messageId }, assert.fail);
          assert.equal(await effects(messageId), n % 2);
        }
      });

      if (!hidesPool) {
        it("cannot take the connection that fetches and renews leases", async () => {
          const [full, last] = [latch(POOL_SIZE - 1), latch()];
          const holding = [];
          const consumer = await start(database, ["a"], {
            transactional: false,
            async handler(each) {
              if (each.keyText === "b") return last.arrive();
              await database.transaction(async (tx) => {
                const hold = () => database.transaction(() => (full.arrive(), last.opened));
                holding.push(...Array.from({ length: POOL_SIZE }, hold));
                await full.arrive();
                await append({ ...database, transaction: (work) => work(tx) }, consumer.name, [
                  "b",
                ]);
              });
              await last.opened;
            },
          });
          await last.opened;
          await Promise.all([...holding, consumer.stop()]);
          assert.doesNotMatch(consumer.log.join(), /exhausted|failed/);
        });
      }

      it("are canceled with their statements at the shutdown timeout", async (test) => {
        const signals = [];
        const consumer = await start(database, ["a"], {
          shutdownTimeoutMs: 0,
          workers: POOL_SIZE - 1,
          handler: (each, tx) => (signals.push(signalOf(each)), run(tx, sleep)),
        });
        while ((await sleepers()) === 0) await setImmediate(null, { signal: test.signal });
        await consumer.stop();
        while ((await sleepers()) > 0) await setImmediate(null, { signal: test.signal });
        assert.match(signals[0].reason.message, /shutdown timed out/);
        assert.doesNotMatch(consumer.log.join(), /dead-lettered/);
        assert.equal(/pool has a size of 10/.test(consumer.log[0]), !hidesPool);
      });
    });
  }

  const { database, run } = Object.values(libraries)[0];
  const write = (id) => (tx) => run(tx, `insert into effect values ('${id}')`);
  const consumeOne = (one, handler, options) =>
    consumeFromMemory([one], { database, transactional: false, handler, ...options });

  describe(`slow handlers on ${server}`, { timeout: 300_000 }, () => {
    it("name the pool that they exhaust, and free it at the shutdown", async (test) => {
      const named = latch();
      const warn = (line) => /pool is exhausted: 10 of 10/.test(line) && named.arrive();
      const consumer = await start(database, [..."0123456789"], {
        workers: POOL_SIZE,
        shutdownTimeoutMs: 0,
        logger: { warn, error: assert.fail },
        handler: (_, tx) => run(tx, sleep),
      });
      await named.opened;
      await consumer.stop();
      while ((await sleepers()) > 0) await setImmediate(null, { signal: test.signal });
    });

    it("fail with their closing transaction, even if they catch or do not await it", async () => {
      const one = message();
      const handler = ({ id, attempt }, { transaction }) => {
        const failing = transaction((tx) => write(id)(tx).then(() => assert.fail("declined")));
        if (attempt === 2) return failing.catch(() => {});
        if (attempt === 3) return failing.catch(() => Promise.reject(new PermanentError("final")));
      };
      const [{ attempts, error }] = await consumeOne(one, handler, { maxAttempts: 9 });
      assert.deepEqual([attempts, error, await effects(one.id)], [3, "final", 0]);
    });

    it("are done after their closing transaction, and cannot open another", async () => {
      const [one, log] = [message(), []];
      const handler = async ({ id }, { transaction }) => {
        assert.equal(await transaction((tx) => write(id)(tx).then(() => 7)), 7);
        await transaction(assert.fail);
      };
      const logger = { warn: (line) => log.push(line), error() {} };
      assert.deepEqual(
        [await consumeOne(one, handler, { logger }), await effects(one.id)],
        [[], 1],
      );
      assert.match(log.join(), /is applied, but .* called twice/);
    });

    it("cannot open a transaction after their timeout", async () => {
      let late;
      const hang = (_, delivery) => ((late = delivery), latch().opened);
      const [{ error }] = await consumeOne(message(), hang, { handlerTimeoutMs: 200 });
      assert.equal(late.signal.reason.message, error);
      await assert.rejects(late.transaction(assert.fail), /was abandoned/);
    });

    it("write nothing for a queued message that was applied meanwhile", async () => {
      const [next, ids] = [latch(), []];
      const consumer = await start(database, [..."aa"], {
        transactional: false,
        async handler({ id }, { transaction }) {
          if (ids.push(id) > 1) return next.arrive();
          await applyOnce(database, { consumer: consumer.name, messageId: id }, () => {});
          await transaction(write(id));
        },
      });
      await next.opened;
      await consumer.stop();
      assert.deepEqual([new Set(ids).size, await effects(ids[0])], [2, 0]);
      assert.doesNotMatch(consumer.log.join(), /failed/);
    });

    it("are not called for the messages after a dead letter that blocks its key", async () => {
      const [name, other, seen] = [randomUUID(), latch(), []];
      await append(database, name, [..."aaaa"]);
      const consumer = await start(database, [], {
        name,
        transactional: false,
        workers: 1,
        onDead: "block_key",
        onDeadLetter: () => append(database, name, ["other"]),
        handler(each) {
          if (each.keyText === "other") return other.arrive();
          if (seen.push(each.json()) === 2) throw new PermanentError("poison");
        },
      });
      await other.opened;
      await consumer.stop();
      assert.deepEqual(seen, [0, 1]);
    });
  });
}

// Timers, enqueue once, erasure and large payloads, for each library of one database.
import assert from "node:assert/strict";
import { randomBytes, randomUUID } from "node:crypto";
import { describe, it } from "node:test";
import { applyOnce } from "commitsend";

const TEXT = "Zü🦀 '\"\\?$1";
const HOUR = 3_600_000;
const at = new Date("2100-01-02T03:04:05.006Z");

/** `raiseLimit` is a statement that sets the store's payload limit to 2 MiB. */
export function testCalls(server, libraries, raiseLimit) {
  for (const [library, { module, outside, database, transaction, run }] of Object.entries(
    libraries,
  )) {
    const { setTimer, cancelTimer, pendingTimer, enqueueOnce, erase } = module;

    describe(`timers, enqueue once and erase on ${server} with ${library}`, () => {
      it("sets, replaces and cancels a timer in a handler's transaction", async () => {
        const name = TEXT + randomUUID();
        const entry = { consumer: "timers", messageId: randomUUID() };
        const ran = await applyOnce(database, entry, async (tx) => {
          const given = { key: TEXT, headers: { h: TEXT }, contentType: "a/b" };
          const payload = Buffer.from([0, 255]);
          const id = await setTimer(tx, name, "t", payload, { at, ...given });
          const timer = await pendingTimer(tx, name);
          assert.deepEqual(timer, {
            ...timer,
            ...given,
            id,
            topic: "t",
            payload,
            deliverAfter: at,
          });

          for (const [maxWaitMs, hours] of [
            [undefined, 24],
            [2 * HOUR, 2],
          ]) {
            await setTimer(tx, name, "t", hours, { afterMs: 24 * HOUR, maxWaitMs });
            const { json, deliverAfter } = await pendingTimer(tx, name);
            assert.deepEqual(
              [json(), Math.round((deliverAfter - Date.now()) / HOUR)],
              [hours, hours],
            );
          }

          const daily = { cron: "0 9 * * mon-fri", timeZone: "Europe/Berlin" };
          const kept = await setTimer(tx, name, "t", 1, daily);
          assert.equal(await setTimer(tx, name, "t", 2, daily), kept);
          assert.notEqual(await setTimer(tx, name, "t", 3, { cron: daily.cron }), kept);
          assert.deepEqual(
            [await cancelTimer(tx, name), await cancelTimer(tx, name)],
            [true, false],
          );
        });
        assert.deepEqual([ran, await pendingTimer(outside, name)], [true, undefined]);
      });

      it("stores a type with each kind of message", async () => {
        const [type, name] = ["order.placed", randomUUID()];
        const mark = await module.markOutbox(outside);
        await transaction(async (tx) => {
          await assert.rejects(module.enqueue(tx, "t", 1, { type: "" }), /type is empty/);
          const conflict = { type, headers: { ce_type: "other" } };
          await assert.rejects(module.enqueue(tx, "t", 1, conflict), /differs from the header/);
          await module.enqueue(tx, "t", 1, { type, headers: { ce_type: type } });
          await module.enqueueMany(tx, [
            { topic: "t", payload: 2, type },
            { topic: "t", payload: 3 },
          ]);
          await enqueueOnce(tx, "t", 4, { type, dedupKey: name, dedupWindowMs: 1 });
          await setTimer(tx, name, "t", 5, { type, at });
        });
        const stored = [
          ...(await module.enqueuedSince(outside, mark)),
          await pendingTimer(outside, name),
        ];
        const typed = [type, { ce_type: type }];
        assert.deepEqual(
          stored.map((each) => [each.type, each.headers]),
          [typed, typed, ["t", {}], typed, typed],
        );
      });

      it("needs a transaction, and rolls back with it", async () => {
        const name = randomUUID();
        await assert.rejects(cancelTimer(outside, name), /cancelTimer was called outside/);
        const id = await setTimer(outside, name, "t", 1, { at, allowAutocommit: true });
        const failing = transaction(async (tx) => {
          assert.equal(await cancelTimer(tx, name), true);
          await setTimer(tx, name, "t", 2, { cron: "@daily", timeZone: "Europe/Atlantis" });
        });
        await assert.rejects(failing, (error) => /Atlantis/.test(`${error} ${error.cause}`));
        assert.equal((await pendingTimer(outside, name)).id, id);
      });

      it("enqueues once, and erases", async () => {
        const [key, id] = [TEXT + randomUUID(), randomUUID()];
        const dedup = { dedupKey: key, dedupWindowMs: HOUR };
        await transaction(async (tx) => {
          assert.equal(await enqueueOnce(tx, "t", 1, { ...dedup, key, id, delayMs: HOUR }), id);
          assert.equal(await enqueueOnce(tx, "t", 2, { ...dedup, key }), id);
          const other = await enqueueOnce(tx, "u", 3, dedup);
          await module.enqueue(tx, "t", 4, { headers: { user: key } });
          await setTimer(tx, key, "t", 5, { key, at });

          const subjects = { keys: [key], headers: { user: [key] }, ids: [other] };
          const preview = await erase(tx, { ...subjects, topics: ["t"] }, { dryRun: true });
          const counts = { unsent: 0, timers: 1, prepared: 0, edits: 0, deadLetters: 0 };
          assert.deepEqual({ ...preview, unsent: 0 }, { ...counts, messages: 2 });
          assert.deepEqual(
            { ...(await erase(tx, subjects)), unsent: 0 },
            { ...counts, messages: 3 },
          );
        });
        assert.equal(await pendingTimer(outside, key), undefined);
      });

      it("leaves the payload limit to the store", async () => {
        const payload = randomBytes(2 << 20);
        const rolledBack = transaction(async (tx) => {
          await run(tx, raiseLimit);
          const mark = await module.markOutbox(tx);
          await module.enqueue(tx, "t", payload);
          assert.ok((await module.enqueuedSince(tx, mark))[0].payload.equals(payload));
          throw new Error("roll back");
        });
        await assert.rejects(rolledBack, /^Error: roll back$/);
      });
    });
  }

  it(`rejects invalid arguments before it uses ${server}`, async () => {
    const [{ module, outside }] = Object.values(libraries);
    const timer = (options) => module.setTimer(outside, "n", "t", 1, options);
    await assert.rejects(timer(), /exactly one of/);
    await assert.rejects(timer({ at, cron: "@daily" }), /exactly one of/);
    await assert.rejects(timer({ at, delayMs: 1 }), /cannot have delayMs/);
    await assert.rejects(timer({ cron: "@daily", timezone: "UTC" }), /unknown option "timezone"/);
    await assert.rejects(module.enqueueOnce(outside, "t", 1), /dedupKey must be/);
    await assert.rejects(module.enqueueOnce(outside, "t", 1, { dedupKey: 1 }), /is required/);
    await assert.rejects(module.erase(outside, { keys: "42" }), /keys must be an array/);
    await assert.rejects(module.erase(outside, { keys: [1], dryRun: true }), /unknown option/);
  });
}

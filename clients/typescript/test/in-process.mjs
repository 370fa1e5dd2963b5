// What TestOutbox and FakeOutbox share.
import assert from "node:assert/strict";
import { randomUUID } from "node:crypto";
import { it } from "node:test";
import { handlers, messageId, RetryAfterError, UnavailableError } from "commitsend";

const HOUR = 3_600_000;
const NAME = "Zü🦀 '\"\\?$1";

/** `within(work)` calls `work(outbox, tx)` with a new outbox that has no timers. */
export function testInProcess({ enqueue, enqueueOnce, setTimer, cancelTimer }, within) {
  const test = (name, work) =>
    it(name, () =>
      within((outbox, tx) => {
        const seen = [];
        outbox.subscribe((message) => seen.push(message), "seen");
        const drained = async (options) => {
          await outbox.drain(options);
          return seen.splice(0).map((message) => message.json());
        };
        return work({ outbox, tx, seen, drained });
      }),
    );
  const payloads = async (outbox) => (await outbox.enqueued()).map((each) => each.json());

  test("delivers in order to each subscriber, once for an ID", async ({ outbox, tx, seen }) => {
    const [id, batches] = [randomUUID(), []];
    const table = handlers().on("order.placed", (n, tx) => enqueue(tx, "seen", n * 10));
    outbox.subscribe(table, "orders");
    outbox.subscribeBatch((batch) => batches.push(batch.map((m) => m.json())), "orders", "seen");
    await enqueue(tx, "orders", 1, { type: "order.placed", id });
    await enqueue(tx, "orders", 2, { type: "order.placed", id });
    await enqueue(tx, "nobody", 3);
    await enqueue(tx, "seen", 4);
    assert.deepEqual([await outbox.drain(), await outbox.drain()], [6, 0]);
    assert.deepEqual([seen.map((each) => each.json()), ...batches], [[4, 10], [1, 4], [10]]);
    assert.deepEqual(await payloads(outbox), [1, 2, 3, 4, 10]);
    assert.equal(await outbox.subscribe(() => {}, "nobody").drain(), 1);
  });

  test("builds the message as a consumer does", async ({ outbox, tx, seen }) => {
    const key = Buffer.from([0, 255]);
    const id = await enqueue(tx, "seen", "é", { key: NAME, type: "a", headers: { h: NAME } });
    await enqueue(tx, "seen", null, { key, tombstone: true });
    await outbox.drain();
    const [first, second] = seen;
    assert.deepEqual(
      [first.id, messageId(first.rawHeaders), first.type, first.keyText, `${first.payload}`],
      [id, id, "a", NAME, "é"],
    );
    assert.deepEqual(first.headers, { h: NAME, ce_type: "a" });
    assert.ok(Math.abs(first.time - Date.now()) < HOUR / 4);
    assert.deepEqual([second.type, second.key, second.tombstone], ["seen", key, true]);
  });

  test("rolls a failed handler back, and retries it in the next drain", async (t) => {
    const failure = new Error("the first attempt fails");
    t.outbox.subscribe(async ({ attempt }, tx) => {
      await enqueue(tx, "seen", attempt);
      if (attempt === 1) throw failure;
    }, "orders");
    await enqueue(t.tx, "orders", 0);
    await assert.rejects(t.outbox.drain(), (error) => error === failure);
    assert.deepEqual(await t.drained(), [2]);
  });

  test("uses no attempt for a postponed message", async ({ outbox, tx, drained }) => {
    const errors = [new UnavailableError("down"), new RetryAfterError(HOUR)];
    outbox.subscribe(async ({ attempt }, tx) => {
      await enqueue(tx, "seen", attempt);
      if (errors.length > 0) throw errors.shift();
    }, "orders");
    await enqueue(tx, "orders", 0);
    await assert.rejects(outbox.drain(), UnavailableError);
    await assert.rejects(outbox.drain(), RetryAfterError);
    assert.deepEqual(await drained(), [1]);
  });

  test("runs handlers twice, and keeps their writes once", async ({ outbox, tx, drained }) => {
    let calls = 0;
    outbox.subscribe((_, tx) => enqueue(tx, "seen", ++calls), "orders");
    await enqueue(tx, "orders", 0);
    assert.deepEqual(await drained({ twice: true }), [2, 2]);
    assert.deepEqual(await payloads(outbox), [0, 2]);
  });

  test("repeats a handler without a transaction, but not its closing one", async (t) => {
    let calls = 0;
    const table = handlers().on("orders", async (_, delivery) => {
      await delivery.transaction((tx) => enqueue(tx, "done", ++calls));
      throw new Error("after the commit");
    });
    t.outbox.subscribe(table, { transactional: false }, "orders");
    t.outbox.subscribeBatch(() => calls++, { transactional: false }, "done");
    await enqueue(t.tx, "orders", 0);
    await assert.rejects(t.outbox.drain({ twice: true }), /after the commit/);
    assert.equal(await t.outbox.drain({ twice: true }), 1);
    assert.deepEqual([await payloads(t.outbox), calls], [[0, 2], 4]);
  });

  test("advances delays, expiry and dedup windows", async ({ outbox, tx, drained }) => {
    const once = (n) => enqueueOnce(tx, "seen", n, { dedupKey: NAME, dedupWindowMs: 2 * HOUR });
    await enqueue(tx, "seen", 1, { delayMs: 2 * HOUR });
    await enqueue(tx, "seen", 2, { expiresInMs: HOUR });
    const id = await once(3);
    await outbox.advance(HOUR);
    assert.equal(await once(4), id);
    await enqueue(tx, "seen", 5, { delayMs: 2 * HOUR });
    await enqueue(tx, "seen", 6, { expiresInMs: HOUR });
    assert.deepEqual(await drained(), [3, 6]);
    await outbox.advance(HOUR);
    await once(7);
    assert.deepEqual(await drained(), [1, 7]);
    await outbox.advance(HOUR);
    assert.deepEqual(await drained(), [5]);
  });

  test("fires one-shot timers when they are due", async ({ outbox, tx, seen, drained }) => {
    await setTimer(tx, "late", "seen", 1, { afterMs: 3 * HOUR });
    await setTimer(tx, "cron", "seen", 2, { cron: "* * * * *" });
    await setTimer(tx, NAME, "seen", 3, { afterMs: 2 * HOUR });
    await outbox.advance(HOUR);
    assert.deepEqual(await drained(), []);
    const debounce = { afterMs: 9 * HOUR, maxWaitMs: 2 * HOUR, type: "a", key: NAME };
    const id = await setTimer(tx, NAME, "seen", 4, debounce);
    await outbox.advance(2 * HOUR);
    assert.equal(await outbox.drain(), 2);
    assert.deepEqual([seen[0].id, seen[0].type, seen[0].keyText], [id, "a", NAME]);
    assert.deepEqual([await drained(), await cancelTimer(tx, NAME)], [[4, 1], false]);
  });

  test("fires any timer by its name", async ({ outbox, tx }) => {
    const once = await setTimer(tx, "once", "seen", 1, { afterMs: HOUR });
    const cron = await setTimer(tx, "cron", "seen", 2, { cron: "@daily" });
    assert.equal(await setTimer(tx, "cron", "seen", 3, { cron: "@daily" }), cron);
    for (const name of ["once", "cron", "cron"]) await outbox.fireTimer(name);
    await assert.rejects(outbox.fireTimer("once"), /no timer "once" is waiting/);
    const [first, second, third] = await outbox.enqueued();
    assert.deepEqual([first.id, new Set([cron, second.id, third.id]).size], [once, 3]);
    assert.match(third.headers["outbox-occurrence"], /^[\d-]{10}T[\d:]{8}Z$/);
    assert.equal(await cancelTimer(tx, "cron"), true);
  });

  test("resets everything but the subscribers", async ({ outbox, tx, drained }) => {
    const options = { id: randomUUID(), dedupKey: 1, dedupWindowMs: HOUR };
    await enqueueOnce(tx, "seen", 1, options);
    await setTimer(tx, "cron", "seen", 2, { cron: "@daily" });
    assert.deepEqual(await drained(), [1]);
    await outbox.reset();
    assert.deepEqual([await outbox.enqueued(), await cancelTimer(tx, "cron")], [[], false]);
    await enqueueOnce(tx, "seen", 3, options);
    assert.deepEqual(await drained(), [3]);
  });
}

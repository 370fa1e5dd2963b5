import assert from "node:assert/strict";
import { randomUUID } from "node:crypto";
import { describe, it } from "node:test";
import { context, createTraceState, trace } from "@opentelemetry/api";
import { AsyncLocalStorageContextManager } from "@opentelemetry/context-async-hooks";
import { SetupError } from "commitsend";
import * as withPg from "commitsend/pg";
import { libraries, pool, rows } from "./support.mjs";

context.setGlobalContextManager(new AsyncLocalStorageContextManager().enable());

for (const [name, { module, outside, transaction, run }] of Object.entries(libraries)) {
  const { enqueue, enqueueMany, markOutbox, enqueuedSince } = module;

  describe(`enqueue with ${name}`, () => {
    it("commits and rolls back with the transaction", async () => {
      const mark = await markOutbox(outside);
      const rolledBack = transaction(async (tx) => {
        await enqueue(tx, "lost", {});
        assert.equal((await enqueuedSince(tx, mark)).length, 1);
        assert.deepEqual(await enqueuedSince(outside, mark), []);
        throw new Error("roll back");
      });
      await assert.rejects(rolledBack, /^Error: roll back$/);
      const id = await transaction((tx) => enqueue(tx, "kept", { b: 1, a: "é?$1'\0" }));
      const [message, ...others] = await enqueuedSince(outside, mark);
      assert.deepEqual([message.id, message.topic, message.key, others], [id, "kept", null, []]);
      assert.equal(message.payload.toString(), `{"b":1,"a":"é?$1'\\u0000"}`);
      assert.deepEqual(message.json(), { b: 1, a: "é?$1'\0" });
    });

    it("stores every option alike, alone and in a batch", async () => {
      const [deliverAfter, expiresAt] = [new Date("2100-01-02T03:04:05.678Z"), new Date(5e12)];
      const messages = [
        { payload: new Uint8Array([9, 0, 255]).subarray(1), key: Buffer.from([0, 255]) },
        { payload: "é", key: 42, headers: { "x-y": '"{?}' }, deliverAfter, expiresAt },
        { payload: "[1.10]", key: 2n ** 64n, contentType: "application/json" },
        { payload: null, key: "k", tombstone: true },
      ].map((message) => ({ topic: "t", id: randomUUID(), ...message }));
      const binary = "application/octet-stream";
      const expected = [
        ["00ff", binary, "AP8=", { "outbox-key-encoding": "base64" }, null, null],
        ["c3a9", "text/plain; charset=utf-8", "42", { "x-y": '"{?}' }, deliverAfter, expiresAt],
        ["5b312e31305d", "application/json", "18446744073709551616", {}, null, null],
        ["", binary, "k", { "outbox-tombstone": "true" }, null, null],
      ];
      const mark = await markOutbox(outside);
      const ids = await transaction(async (tx) => {
        assert.deepEqual(await enqueueMany(tx, []), []);
        const returned = await enqueueMany(tx, messages);
        for (const { topic, payload, ...options } of messages) {
          returned.push(await enqueue(tx, topic, payload, options));
        }
        return returned;
      });
      assert.deepEqual(
        ids,
        [...messages, ...messages].map(({ id }) => id),
      );
      const stored = (await enqueuedSince(outside, mark)).map((m) => [
        ...[m.payload.toString("hex"), m.contentType, m.key],
        ...[m.headers, m.deliverAfter, m.expiresAt],
      ]);
      assert.deepEqual(stored, [...expected, ...expected]);
    });

    it("keeps a key that looks like a value of another type", async () => {
      const keys = ["2100-01-02T03:04:05.000+01:00", "1.10", "null", '{"a":  1}'];
      const mark = await markOutbox(outside);
      await transaction(async (tx) => {
        for (const key of keys) await enqueue(tx, "t", {}, { key, delayMs: 0.5 });
      });
      const stored = (await enqueuedSince(outside, mark)).map(({ key }) => key);
      assert.deepEqual(stored, keys);
    });

    it("rejects a call outside a transaction unless it is allowed", async () => {
      const mark = await markOutbox(outside);
      await assert.rejects(enqueue(outside, "t", {}), /outside a transaction/);
      await assert.rejects(enqueueMany(outside, []), /outside a transaction/);
      await enqueue(outside, "t", {}, { allowAutocommit: true });
      assert.equal((await enqueuedSince(outside, mark)).length, 1);
    });

    it("adds a hint for a missing schema or privilege, and only then", async () => {
      const failure = (work) => transaction(work).then(assert.fail, (error) => error);
      const missing = await failure((tx) => enqueue(tx, "t", {}, { schema: 'a"?$1' }));
      assert.match(missing.message, /^schema "a"\?\$1" does not exist. Hint: run `outbox init`/);
      assert.ok(missing instanceof SetupError && missing.cause instanceof Error);
      const denied = await failure(async (tx) => {
        await run(tx, "set local role pg_monitor");
        await enqueue(tx, "t", {});
      });
      assert.match(denied.message, /^permission denied.*grant outbox_writer to/);
      const invalid = await failure((tx) => enqueue(tx, "not a topic", {}));
      assert.ok(!(invalid instanceof SetupError));
    });
  });
}

describe("enqueue", () => {
  const { enqueue, enqueueMany, markOutbox, enqueuedSince } = withPg;
  const { transaction } = libraries.pg;

  it("rejects a pg client before BEGIN", async () => {
    const client = await pool.connect();
    await assert.rejects(enqueue(client, "t", {}), /outside a transaction/);
    client.release();
  });

  it("names the module for a manager of TypeORM", () =>
    assert.rejects(enqueue(libraries.TypeORM.outside.manager, "t", {}), /commitsend\/typeorm/));

  it("counts delay and expiry from the database's clock", async () => {
    const mark = await markOutbox(pool);
    const times = { delayMs: 3_600_000, expiresInMs: 7_200_000 };
    await transaction(async (tx) => {
      await enqueue(tx, "t", {}, times);
      await enqueueMany(tx, [{ topic: "t", payload: {}, ...times }]);
    });
    const minutes = await rows(
      `select round(extract(epoch from deliver_after - created_at) / 60)::int as delay,
              round(extract(epoch from expires_at - created_at) / 60)::int as expiry
       from outbox.message where seq > $1`,
      mark,
    );
    assert.deepEqual(minutes, Array(2).fill({ delay: 60, expiry: 120 }));
  });

  it("rejects bad input before it touches the database", async () => {
    const untouched = { query: () => assert.fail("the database was touched") };
    for (const [payload, options, expected] of [
      [undefined, {}, /no JSON form/],
      [{ price: NaN }, {}, /field "price" is NaN/],
      [{ cause: new Error("e") }, { portable: true }, /field "cause" is an Error/],
      [{ at: new Date(NaN) }, {}, /invalid Date/],
      [new Map(), {}, /payload is a Map/],
      [Promise.resolve(), {}, /payload is a Promise/],
      ["\ud800", {}, /lone surrogate/],
      [{}, { key: 1.5 }, /key must be/],
      [{}, { key: "\0" }, /key contains NUL/],
      [{}, { headers: { n: 1 } }, /header "n" must be a string, not number/],
      [{}, { headers: new Map() }, /plain object/],
      [{}, { id: "42" }, /id must be a UUID/],
      [{}, { delay: 5 }, /unknown option "delay"/],
      [{}, { delayMs: -1 }, /delayMs must be/],
      [{}, { delayMs: 1, deliverAfter: new Date() }, /not both/],
      [{}, { expiresAt: "tomorrow" }, /expiresAt must be a valid Date/],
      [{}, { key: "k", tombstone: true }, /null payload/],
      [null, { tombstone: true }, /requires a key/],
    ]) {
      await assert.rejects(enqueue(untouched, "t", payload, options), expected);
    }
  });

  it("adds the current span's trace context unless the caller set one", async () => {
    const [traceId, spanId] = ["ab".repeat(16), "cd".repeat(8)];
    const span = { traceId, spanId, traceFlags: 1, traceState: createTraceState("a=b") };
    const mark = await markOutbox(pool);
    await transaction((tx) =>
      context.with(trace.setSpanContext(context.active(), span), async () => {
        await enqueue(tx, "t", {});
        await enqueue(tx, "t", {}, { headers: { traceparent: "own" } });
      }),
    );
    assert.deepEqual(
      (await enqueuedSince(pool, mark)).map(({ headers }) => headers),
      [{ traceparent: `00-${traceId}-${spanId}-01`, tracestate: "a=b" }, { traceparent: "own" }],
    );
  });
});

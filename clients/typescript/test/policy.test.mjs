// The policy that all runtimes share, and what a handler reads and passes on.
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { it } from "node:test";
import { setImmediate } from "node:timers/promises";
import { handlers, PermanentError } from "commitsend";
import { enqueue, enqueueMany, enqueueOnce, pendingTimer, setTimer } from "commitsend/pg";
import { FakeOutbox, runHandler } from "commitsend/testing";
import { splitLimit } from "../dist/consumer/failure.js";
import { Traffic } from "../dist/consumer/traffic.js";
import { advances, parseVerdicts, Verdict } from "../dist/consumer/verdict.js";
import { encode } from "../dist/outgoing.js";

const policy = JSON.parse(
  readFileSync(new URL("../../conformance/vectors/policy.json", import.meta.url), "utf8"),
);

it("verdicts, splits and polls match the shared vectors", () => {
  assert.equal(policy.verdicts.length, Object.keys(Verdict).length);
  for (const { letter, name, advanced } of policy.verdicts) {
    const [verdict] = parseVerdicts(letter);
    assert.equal(verdict, Verdict[name.replace(/(?:^|_)(.)/g, (_, first) => first.toUpperCase())]);
    assert.equal(advances(verdict), advanced, name);
  }
  for (const { batch, limit } of policy.splits) assert.equal(splitLimit(batch), limit);
  for (const { quiet_ms: quiet, wait_ms: wait } of policy.polls) {
    const traffic = new Traffic();
    traffic.record(0);
    assert.equal(traffic.pause(quiet), wait);
  }
});

it("follow-ups match the shared vectors", async () => {
  for (const { name, handled, follow_up: next, headers } of policy.follow_ups) {
    let stored;
    const handler = async () => {
      await setImmediate();
      stored = encode({ ...next, topic: "next", type: next.type ?? undefined }).headers;
    };
    const { payload, ...options } = handled;
    await runHandler(handler, undefined, "t", payload, options);
    assert.deepEqual(stored, headers, name);
  }
});

it("each call drops a batch's control headers, but only while its handler runs", async (test) => {
  const outbox = FakeOutbox.start();
  test.after(() => outbox.stop());
  for (const type of ["a", "b"]) await enqueue(null, "t", { type }, { type, headers: { x: "1" } });
  let late;
  outbox.subscribeBatch(async ([, { headers }]) => {
    await enqueue(null, "next", 1, { headers });
    await enqueueMany(null, [{ topic: "next", payload: 2, headers }]);
    await enqueueOnce(null, "next", 3, { headers, dedupKey: 1, dedupWindowMs: 1000 });
    await setTimer(null, "timer", "next", 4, { headers, afterMs: 60_000 });
    late = setImmediate().then(() => enqueue(null, "late", 5, { headers }));
  }, "t");
  await outbox.drain();
  await late;
  const all = [...(await outbox.enqueued()).slice(2), await pendingTimer(null, "timer")];
  assert.deepEqual(
    all.map(({ type, headers }) => `${type} ${headers.x}`),
    ["next 1", "next 1", "next 1", "b 1", "next 1"],
  );
});

const LARGE =
  '{"id": -7301234567890123457, "a": [0.1, 1e400, 0.12345678901234567891, "\\"9007199254740993"]}';

async function read(json, options, type = "t") {
  const values = [];
  const table = handlers(options).on(type, (value, _, message) => {
    values.push(value, message.json(options));
  });
  await runHandler(table, undefined, "t", json, { type });
  assert.deepEqual(values[0], values[1]);
  return values[0];
}

it("a number that does not fit is rounded, with one warning for each type", async (test) => {
  const { mock } = test.mock.method(console, "warn", () => {});
  await read(
    '[9007199254740991, 1e21, 0.30000000000000004, 1.500000000000000000, " 9007199254740993"]',
  );
  assert.equal(mock.callCount(), 0);
  for (const type of ["a", "a", "b"])
    assert.deepEqual(await read(LARGE, {}, type), JSON.parse(LARGE));
  assert.equal(mock.callCount(), 2);
  assert.match(mock.calls[1].arguments[0], /event type "b" .* rounded\. Hint: .*unsafeNumbers/);
});

it("unsafeNumbers keeps such a number, or fails", async () => {
  const a = [0.1, "1e400", "0.12345678901234567891", '"9007199254740993'];
  const as = (unsafeNumbers, json = LARGE) => read(json, { unsafeNumbers });
  assert.deepEqual(await as("bigint"), { id: -7301234567890123457n, a });
  assert.deepEqual(await as("string"), { id: "-7301234567890123457", a });
  assert.equal(await as("bigint", "9007199254740993"), 9007199254740993n);
  await assert.rejects(as("fail"), PermanentError);
  assert.deepEqual(await as("fail", "[9007199254740991]"), [9007199254740991]);
  assert.throws(() => handlers({ unsafeNumbers: "round" }), /unsafeNumbers must be/);
});

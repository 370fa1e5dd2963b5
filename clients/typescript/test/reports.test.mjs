// The bounds of what a consumer stores for operators.
import assert from "node:assert/strict";
import { it } from "node:test";
import { Activity } from "../dist/consumer/activity.js";
import { traceOf } from "../dist/consumer/trace.js";

it("a trace keeps the first frames of each cause, and takes none from a message", () => {
  const cause = new TypeError(`\x1b\0\ud800\n    at forged${"😀".repeat(9000)}`);
  const error = new Error("outer", { cause });
  error.stack += "\n    at deep (é.js:1:1)".repeat(9000);
  const trace = traceOf(error);
  assert.ok(Buffer.byteLength(trace) <= 8192 && trace.isWellFormed());
  assert.match(trace, /^Error: outer\n {4}at .*reports\.test/);
  assert.match(trace, /\nCaused by: TypeError: \\u001b\\u0000.*\n {4}at .*reports\.test/);
  assert.equal(traceOf("text"), undefined);
});

it("a report divides a batch's time, and stays within 32 KiB of ASCII", () => {
  const job = (type) => ({ message: { topic: "t", headers: { ce_type: type } } });
  const activity = new Activity(4, undefined, ["t"]);
  activity.count([job("a"), job("a"), job("b")], "applied", 30);
  for (let n = 0; n < 200; n++) activity.count([job(n + "é".repeat(999))], "failed", 1);
  const report = activity.report(null);
  assert.match(report, /^[ -~]{30000,32768}$/);
  const expected = { topic: "t", type: "a", applied: 2, failed: 0, total_ms: 20, max_ms: 10 };
  assert.deepEqual(JSON.parse(report).types[0], expected);
});

// The consumer's decisions that need no server.
import assert from "node:assert/strict";
import { it } from "node:test";
import { PermanentError, RetryAfterError, UnknownTypeError } from "commitsend";
import { Completer } from "../dist/consumer/completer.js";
import { classify } from "../dist/consumer/failure.js";
import { Ready } from "../dist/consumer/ready.js";
import { Traffic } from "../dist/consumer/traffic.js";
import { Window } from "../dist/consumer/window.js";

const DAY = 86_400_000;

it("the window holds about 250 ms of work, and at least one batch for each worker", () => {
  for (const [workers, batchSize, ms, ...expected] of [
    [4, 1, undefined, 4, 1],
    [4, 1, 5000, 4, 1],
    [4, 1, 100, 12, 3],
    [4, 1, 0, 256, 4096],
    [4, 256, 10, 2048, 4096],
    [500, 1, 100, 1000, 3],
    [10_000, 1, 100, 10_000, 3],
  ]) {
    const window = new Window(workers, batchSize);
    if (ms !== undefined) window.record(ms);
    assert.deepEqual([window.capacity, window.laneRows], expected);
  }
});

it("the window refills at half its capacity, and for idle workers up to a bound", () => {
  const window = new Window(4, 1);
  window.record(100);
  assert.deepEqual([window.room(7, 0), window.room(6, 0)], [0, 6]);
  assert.deepEqual([window.room(12, 1), window.room(8192, 1)], [3, 0]);
  window.record(DAY);
  assert.equal(window.capacity, 8);
  window.reset();
  assert.equal(window.capacity, 4);
});

it("polls follow the silence, or the last gap between messages if that is longer", () => {
  for (const [rowsAt, now, expected] of [
    [[], 0, 200],
    [[0, 20], 20, 10],
    [[0, 20], 180, 20],
    [[0, 3000], 3000, 53],
    [[0, 3000, 3040], 3040, 10],
    [[0], 35_000, 85],
    [[0], DAY, 200],
  ]) {
    const traffic = new Traffic();
    for (const time of rowsAt) traffic.record(time);
    assert.equal(traffic.pause(now), expected);
  }
});

it("suspects wait for their limit, and the other jobs keep their batches", () => {
  const ready = new Ready();
  for (const [name, suspectLimit] of [2, 0, 2, 0, 2, 0].entries()) {
    ready.add({ name, deferred: true, running: 0, jobs: [{ suspectLimit, limit: 8 }] });
  }
  const take = () =>
    ready
      .take(ready.next(true))
      .map(({ name }) => name)
      .join();
  const suspects = ready.next(true);
  assert.deepEqual([take(), take(), ready.next(true)], ["0,2", "1,3,5", undefined]);
  ready.finished(suspects, 2);
  assert.deepEqual([ready.next(false), take()], [undefined, "4"]);
});

it("a batch that is nearly full divides no lane", () => {
  const taken = (...lengths) => {
    const ready = new Ready();
    for (const length of lengths) {
      ready.add({ running: 0, jobs: Array(length).fill({ suspectLimit: 0, limit: 256 }) });
    }
    return ready.take(ready.next(true)).map(({ running }) => running);
  };
  assert.deepEqual(taken(250, 7), [250]);
  assert.deepEqual(taken(250, 6), [250, 6]);
  assert.deepEqual(taken(200, 100), [200, 56]);
  assert.deepEqual(taken(300), [256]);
});

it("handlers that finish together share a claim, unless their attempts differ", async () => {
  const claims = [];
  const store = { complete: async (jobs) => (claims.push(jobs.length), jobs.map(({ n }) => n)) };
  const completer = new Completer(store, { use: (call) => call() });
  const claiming = [0, 1, 0].map((attempts, n) => completer.complete([{ attempts, n }], false));
  assert.deepEqual(await Promise.all(claiming), [[0], [1], [2]]);
  assert.deepEqual(claims, [2, 1]);
});

function classified(error, ageMs = 0, onUnknownType = "retry") {
  let warns = false;
  const logger = { warnThrottled: () => (warns = true) };
  const settings = { database: {}, logger, maxBackoffMs: 7, onUnknownType };
  const job = { message: { time: new Date(Date.now() - ageMs) } };
  const { postponement, permanent } = classify(settings, { error }, [job]);
  return [postponement ?? (permanent ? "dead" : "retry"), warns];
}

it("a delay that cannot be meant becomes the longest backoff", () => {
  for (const ms of [NaN, Infinity, undefined, Date.now(), new Date()]) {
    assert.deepEqual(classified(new RetryAfterError(ms)), [7, true]);
  }
  assert.deepEqual(classified(new RetryAfterError(30 * DAY)), [30 * DAY, true]);
  assert.deepEqual(classified(new RetryAfterError(-1)), [0, false]);
});

it("an unknown type is postponed only while its message is new", () => {
  const error = new UnknownTypeError("no handler");
  assert.ok(error instanceof PermanentError);
  const outcomes = [-DAY, -600_000, 300_000, DAY].map((age) => classified(error, age)[0]);
  assert.deepEqual(outcomes, ["retry", 1000, 30_000, "retry"]);
  assert.equal(classified(error, 0, "dead_letter")[0], "dead");
});

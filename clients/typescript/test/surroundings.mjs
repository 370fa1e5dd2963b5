// What the package does when a default or a limit of its surroundings gets in the way.
import assert from "node:assert/strict";
import { randomUUID } from "node:crypto";
import { EventEmitter, once } from "node:events";
import { describe, it } from "node:test";
import { setImmediate } from "node:timers/promises";
import { consume } from "commitsend";
import { database } from "commitsend/pg";
import pg from "pg";
import { Listener } from "../dist/consumer/listener.js";
import { message } from "./source.mjs";
import { libraries, rows, url } from "./support.mjs";

describe("surroundings", { timeout: 300_000 }, () => {
  it("a default of REPEATABLE READ gives one warning, unless the level is named", async (test) => {
    const { mock } = test.mock.method(console, "warn", () => {});
    const pool = new pg.Pool({ connectionString: url, max: 1, idleTimeoutMillis: 0 });
    test.after(() => pool.end());
    await pool.query("set default_transaction_isolation = 'repeatable read'");
    await libraries.pg.database.transaction(async () => {});
    await database(pool).transaction(async () => {}, { isolation: "repeatable read" });
    assert.equal(mock.callCount(), 0);
    // The check must not keep `erase` from setting the level.
    await database(pool).transaction((tx) => libraries.pg.module.erase(tx, { keys: ["none"] }));
    await database(pool).transaction(async () => {});
    assert.equal(mock.callCount(), 1);
    assert.match(mock.calls[0].arguments[0], /Hint: pass { isolation: "read committed" }/);
  });

  it("a listener that has given way connects again after 5 minutes", async (test) => {
    test.mock.timers.enable({ apis: ["setTimeout"] });
    const [stop, log, opened] = [new AbortController(), [], []];
    test.after(() => stop.abort());
    const listener = new Listener(async ({ closing }) => {
      opened.push(closing);
      return { isDirect: async () => true, run: async () => {} };
    });
    const after = (ms) => (test.mock.timers.tick(ms), setImmediate());
    listener.subscribe({ payload: "", wake() {}, log: (line) => log.push(line) }, stop.signal);
    await after(0);
    for (const ms of [0, 299_000]) {
      listener.giveWay();
      await after(ms);
      assert.deepEqual([listener.isListening, opened.length, opened[0].aborted], [false, 1, true]);
    }
    await after(1000);
    assert.deepEqual([listener.isListening, opened.length, log.length], [true, 2, 1]);
  });

  it("a message that the broker cannot hold any longer moves to the queue, in order", async () => {
    const [name, stop, events, seen] = [
      randomUUID(),
      new AbortController(),
      new EventEmitter(),
      [],
    ];
    const source = {
      async read(reader) {
        const { signal: revoked } = new AbortController();
        [Infinity, 0, 0, Infinity].forEach((leavesAt, n) => {
          const acknowledge = () => seen.push(`ack ${n}`);
          const one = message({ payload: Buffer.from(`${n}`) });
          reader.submit({
            message: one,
            partition: 0,
            offset: "0",
            revoked,
            leavesAt,
            acknowledge,
          });
        });
        await once(reader.drained, "abort");
      },
    };
    const handler = (one) => {
      seen.push(`run ${one.json()}`);
      if (one.json() === 3) events.emit("done");
    };
    const options = { name, source, handler, signal: stop.signal };
    const running = consume({
      ...options,
      database: libraries.pg.database,
      logger: { warn() {}, error() {} },
    });
    await once(events, "done");
    stop.abort();
    await running;
    assert.deepEqual(seen.slice(0, 4), ["run 0", "ack 0", "ack 1", "ack 2"]);
    assert.deepEqual(
      seen.filter((line) => line.startsWith("run")),
      ["run 0", "run 1", "run 2", "run 3"],
    );
    assert.equal((await rows("select from outbox.inbox where consumer = $1", name)).length, 4);
  });
});

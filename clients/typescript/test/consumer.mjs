// The consumer with each library, real PostgreSQL and a mock source. The shared scenarios in
// clients/conformance cover the contract with pg, mysql2 and the real brokers.
import assert from "node:assert/strict";
import { randomUUID } from "node:crypto";
import { once } from "node:events";
import { describe, it } from "node:test";
import { setImmediate } from "node:timers/promises";
import { context, metrics, trace } from "@opentelemetry/api";
import { consume, PermanentError, SetupError } from "commitsend";
import { kafka } from "commitsend/kafka";
import { consumeFromMemory, message } from "./source.mjs";
import { hasEffect, libraries, raise, rows } from "./support.mjs";

const timeout = 300_000;

function consumeAll(messages, options) {
  return consumeFromMemory(messages, { database: libraries.pg.database, ...options });
}

for (const [name, { module, database, run }] of Object.entries(libraries)) {
  const write = (tx, id) => run(tx, `insert into effect values ('${id}')`);

  describe(`consumer with ${name}`, { timeout }, () => {
    it("retries a message with its content, and applies it once", async () => {
      const content = { headers: { a: "é" }, rawHeaders: { a: Buffer.from([255]), b: null } };
      const one = message({ ...content, payload: Buffer.from([0, 255]), contentType: "a/b" });
      const seen = [];
      const dead = await consumeAll([one, one], {
        database,
        maxAttempts: 3,
        async handler(each, tx) {
          seen.push(each);
          await write(tx, each.id);
          await module.enqueue(tx, "t", {});
          if (each.attempt === 1) await run(tx, "select pg_terminate_backend(pg_backend_pid())");
          if (each.attempt === 2) await run(tx, raise("53400"));
        },
      });
      assert.deepEqual([seen.map(({ attempt }) => attempt), dead], [[1, 2, 3], []]);
      assert.deepEqual(seen[2], { ...one, attempt: 3, keyText: "k", json: seen[2].json });
      assert.ok(await hasEffect(one.id));
    });

    it("dead-letters the handler's failures, whatever they contain", async () => {
      const cases = [
        [() => Promise.reject(Object.assign(new Error("other"), { code: "EPIPE" })), 2, /other/],
        [(tx) => run(tx, raise("42501")), 2, /raised by/],
        [(tx) => run(tx, raise("22012")).catch(() => {}), 2, /ignored a/],
        [() => Promise.reject(), 2, /undefined/],
        [() => Promise.reject(new Error("a\0\ud800")), 2, /^a\ufffd+$/],
        [(tx) => run(tx, "commit"), 1, /ended its transaction with a commit/],
        [(tx) => run(tx, "rollback"), 1, /ended its transaction/],
        [assert.fail, 1, /JSON/],
      ];
      const odd = { topic: "t\0", contentType: "\0", headers: { "\0": "\ud800" } };
      const payloads = cases.map((_, n) => Buffer.from(n < cases.length - 1 ? `${n}` : [255]));
      const dead = await consumeAll(
        payloads.map((payload) => message({ ...odd, payload })),
        {
          database,
          handler: (each, tx) => cases[each.json()][0](tx),
        },
      );
      assert.deepEqual(
        dead.map(({ attempts }) => attempts),
        cases.map(([, attempts]) => attempts),
      );
      cases.forEach(([, , expected], n) => assert.match(dead[n].error, expected));
    });

    it("times out a handler, which can then no longer write", async () => {
      const [waiting, sleeping] = [message(), message()];
      let abandoned;
      const dead = await consumeAll([waiting, sleeping], {
        database,
        maxAttempts: 1,
        handlerTimeoutMs: 500,
        handler({ id }, tx) {
          abandoned ??= tx;
          if (id === waiting.id) return new Promise(() => {});
          return run(tx, "select pg_sleep(3600)");
        },
      });
      assert.deepEqual(
        dead.map(({ error }) => /time/.test(error)),
        [true, true],
      );
      await assert.rejects(async () => await write(abandoned, waiting.id));
      assert.ok(!(await hasEffect(waiting.id)));
    });

    it("ends with a hint if the schema is missing", async () => {
      const consuming = consumeAll([message()], { database, schema: "no", handler: assert.fail });
      await assert.rejects(consuming, (e) => e instanceof SetupError && /init/.test(e.message));
    });
  });
}

describe("consumer", { timeout }, () => {
  it("works with a database that has only the two public methods", async () => {
    const { transaction, query } = libraries.pg.database;
    const one = message();
    await consumeAll([one], {
      database: { transaction, query },
      async handler({ id, attempt }, tx) {
        await tx.query("insert into effect values ($1)", [id]);
        assert.equal(attempt, 2);
      },
    });
    assert.ok(await hasEffect(one.id));
  });

  it("dead-letters a handler that commits through Knex's own method", async () => {
    const { database } = libraries.Knex;
    const dead = await consumeAll([message()], { database, handler: (_, trx) => trx.commit() });
    assert.match(dead[0].error, /ended its transaction with a commit/);
  });

  it("splits a batch until the failing message is alone", async () => {
    const messages = Array.from({ length: 8 }, () => message());
    const sizes = [];
    const dead = await consumeAll(messages, {
      batchSize: 8,
      async batchHandler(batch, tx) {
        sizes.push(batch.length);
        for (const { id } of batch) await tx.query("insert into effect values ($1)", [id]);
        if (batch.some(({ id }) => id === messages[7].id)) throw new PermanentError("poison");
      },
    });
    assert.deepEqual(sizes, [8, 4, 4, 2, 2, 1, 1]);
    assert.deepEqual(
      dead.map((letter) => letter.message.id),
      [messages[7].id],
    );
    for (const [n, { id }] of messages.entries()) assert.equal(await hasEffect(id), n < 7);
  });

  it("dead-letters a deferred message whose envelope cannot be read", async () => {
    const [name, id] = [randomUUID(), randomUUID()];
    await rows(
      `insert into outbox.inbox_deferred
       values ($1, left(encode(sha256('k'), 'hex'), 32)::uuid, 0, $2, $2, 0, 0, 'k', 'p', '[]',
               now(), 0, 0, false, false, null, null, session_user)`,
      name,
      id,
    );
    const dead = await consumeAll([], { name, handler: assert.fail });
    assert.deepEqual([dead[0].message.id, dead.length], [id, 1]);
    assert.match(dead[0].error, /envelope/);
  });

  it("only logs an error of the dead-letter callback", async () => {
    const logged = [];
    await consumeAll([message()], {
      handler: () => Promise.reject(new PermanentError("poison")),
      onDeadLetter: () => Promise.reject(new Error("pager is down")),
      logger: { warn() {}, error: (text) => logged.push(text) },
    });
    assert.match(logged.at(-1), /onDeadLetter failed .*pager is down/);
  });

  it("reports its health from the start to the end", async () => {
    const stop = new AbortController();
    const states = [];
    const consumer = consume({
      name: randomUUID(),
      database: libraries.pg.database,
      signal: stop.signal,
      handler: assert.fail,
      source: {
        async read(reader) {
          states.push(consumer.health());
          reader.fetched();
          states.push(consumer.health());
          stop.abort();
          await once(reader.drained, "abort");
        },
      },
    });
    await consumer;
    assert.deepEqual(
      [...states, consumer.health()].map(({ state, healthy }) => [state, healthy]),
      [
        ["starting", false],
        ["running", true],
        ["stopped", false],
      ],
    );
  });

  it("records the lag in seconds, with the consumer's name", async (test) => {
    const recorded = [];
    const meter = {
      createCounter: () => ({ add() {} }),
      createHistogram: (name) => ({ record: (...values) => recorded.push([name, ...values]) }),
    };
    metrics.setGlobalMeterProvider({ getMeter: () => meter });
    test.after(() => metrics.disable());
    await consumeAll([message({ time: new Date(0) })], { name: "measured", handler() {} });
    const [[name, seconds, attributes]] = recorded;
    assert.deepEqual([name, attributes], ["outbox.consumer.lag", { consumer: "measured" }]);
    assert.ok(seconds > 1e9 && seconds < 1e10);
  });

  it("runs the handler in the message's trace context", async () => {
    const traceparent = `00-${"ab".repeat(16)}-${"cd".repeat(8)}-01`;
    let span;
    await consumeAll([message({ headers: { traceparent, tracestate: "a=b" } })], {
      handler: () => (span = trace.getSpanContext(context.active())),
    });
    assert.deepEqual([span.traceId, span.traceState.get("a")], ["ab".repeat(16), "b"]);
  });

  it("prunes only old inbox entries", async (test) => {
    await rows(`insert into outbox.inbox (consumer, message_id, accepted_at)
                select 'pruner', gen_random_uuid(), now() - age
                from unnest('{1 hour, 2 days}'::interval[]) as age`);
    const old = `select from outbox.inbox
                 where consumer = 'pruner' and accepted_at < now() - interval '59 minutes'`;
    await consumeAll([message()], {
      name: "pruner",
      inboxRetentionMs: 86_400_000,
      async handler() {
        while ((await rows(old)).length > 1 && !test.signal.aborted) await setImmediate();
      },
    });
    assert.equal((await rows(old)).length, 1);
  });

  it("rejects invalid options", async () => {
    for (const [options, expected] of [
      [{ name: "" }, /name must be 1 to 63 bytes/],
      [{ workers: 0 }, /workers must be an integer/],
      [{ database: libraries.pg.outside }, /result of database\(\)/],
      [{ name: "a", source: kafka("inbox:b", {}) }, /use the URL inbox: or inbox:a/],
      [{ retries: 3 }, /unknown option "retries"/],
      [{ onDead: "block" }, /"skip" or "block_key"/],
      [{ onUnknownType: "skip" }, /"retry" or "dead_letter"/],
      [{ transactional: "false" }, /true or false/],
      [{ isolation: "snapshot" }, /"serializable" or "default"/],
      [{ batchSize: 2 }, /either handler, or batchHandler/],
      [{ progressIntervalMs: 0 }, /IntervalMs must be an integer/],
    ]) {
      await assert.rejects(consumeAll([], { handler() {}, ...options }), expected);
    }
  });
});

it("logs a handler's error without control characters", { timeout }, async () => {
  const lines = [];
  const [letter] = await consumeAll([message()], {
    logger: { warn() {}, error: (line) => lines.push(line) },
    handler: () => Promise.reject(new Error("é\x1b[2J\nforged")),
  });
  assert.ok(lines[0].endsWith(String.raw`é\u001b[2J\nforged`), lines[0]);
  assert.equal(letter.error, "é\x1b[2J\nforged");
});

// The consumer's core with real PostgreSQL and a mock source. The shared scenarios in
// clients/conformance cover the real brokers.
import assert from "node:assert/strict";
import { randomUUID } from "node:crypto";
import { once } from "node:events";
import { describe, it } from "node:test";
import { setTimeout } from "node:timers/promises";
import { context, trace } from "@opentelemetry/api";
import { SetupError } from "commitsend";
import { consumeFromMemory, message } from "./source.mjs";
import { hasEffect, libraries, prisma, raise, rows } from "./support.mjs";

const timeout = 120_000;

/** Returns the IDs of the acknowledged messages, and the dead letters. */
async function consumeAll(messages, options) {
  const name = randomUUID();
  const { database } = libraries.pg;
  const acknowledged = await consumeFromMemory(messages, { name, database, ...options });
  const dead = await rows("select * from outbox.inbox_dead where consumer = $1 order by id", name);
  return { acknowledged, dead };
}

for (const [name, { database, run }] of Object.entries(libraries)) {
  describe(`consumer with ${name}`, { timeout }, () => {
    it("uses no attempt for a lost connection or an outage error", async () => {
      const statements = [
        "select pg_terminate_backend(pg_backend_pid())",
        raise("53100"),
        raise("25006"),
      ];
      const one = message();
      const attempts = [];
      const { dead } = await consumeAll([one], {
        database,
        async handler({ attempt, id }, tx) {
          attempts.push(attempt);
          await run(tx, statements.shift() ?? `insert into effect values ('${id}')`);
        },
      });
      assert.deepEqual([attempts, dead], [[1, 1, 1, 1], []]);
      assert.ok(await hasEffect(one.id));
    });

    it("dead-letters the handler's own failures, whatever they contain", async () => {
      const failures = [
        () => Promise.reject(Object.assign(new Error("other system"), { code: "ECONNREFUSED" })),
        (tx) => run(tx, raise("42501")),
        (tx) => run(tx, raise("22012")).catch(() => {}),
        () => Promise.reject(),
        () => Promise.reject(new Error("a\0\ud800")),
      ];
      const odd = { topic: "t\0", contentType: "\0", headers: { "\0": "\ud800" } };
      const messages = failures.map((_, n) => message({ ...odd, payload: Buffer.from(`${n}`) }));
      const { dead } = await consumeAll([...messages, message({ payload: Buffer.from([255]) })], {
        database,
        handler: (each, tx) => failures[each.json()](tx),
      });
      assert.deepEqual(
        dead.map(({ attempts }) => attempts),
        [2, 2, 2, 2, 2, 1],
      );
      const errors = [/other system/, /raised by/, /ignored a/, /undefined/, /^a\ufffd+$/, /JSON/];
      errors.forEach((expected, n) => assert.match(dead[n].error, expected));
      assert.deepEqual(dead[0].headers, { "\ufffd": "\ufffd" });
    });

    it("ends with a hint if the schema is missing", async () => {
      const consuming = consumeAll([message()], { database, schema: "no", handler: assert.fail });
      await assert.rejects(consuming, (e) => e instanceof SetupError && /init/.test(e.message));
    });
  });
}

describe("consumer", { timeout }, () => {
  it("holds up only the key of a message that waits for a retry", async () => {
    const messages = [message(), message(), message({ key: Buffer.from("other") })];
    const seen = [];
    const { acknowledged } = await consumeAll(messages, {
      workers: 1,
      initialBackoffMs: 3_600_000,
      stopAfter: 1,
      handler: ({ id }) => assert.ok(seen.push(id) > 1),
    });
    assert.deepEqual([seen, acknowledged], [[messages[0].id, messages[2].id], [messages[2].id]]);
  });

  it("counts Prisma's transaction timeout as a failed attempt", async () => {
    const { database, run } = libraries.Prisma;
    const expiring = libraries.Prisma.module.database(prisma, { timeout: 1000 });
    let started = false;
    const { dead } = await consumeAll([message()], {
      // The dead letter is written with the default timeout.
      database: { ...database, transaction: (w) => (started ? database : expiring).transaction(w) },
      maxAttempts: 1,
      async handler(_, tx) {
        started = true;
        for (;;) await run(tx, "select pg_sleep(0.1)");
      },
    });
    assert.match(dead[0].error, /transaction/i);
  });

  it("counts an idle transaction that the server ends as a failed attempt", async () => {
    const { dead } = await consumeAll([message()], {
      maxAttempts: 1,
      async handler(_, tx) {
        const ended = once(tx, "error");
        await tx.query("set local idle_in_transaction_session_timeout = 1");
        await ended;
      },
    });
    assert.match(dead[0].error, /idle-in-transaction/);
  });

  it("runs the handler in the message's trace context", async () => {
    const traceparent = `00-${"ab".repeat(16)}-${"cd".repeat(8)}-01`;
    let span;
    await consumeAll([message({ headers: { traceparent, tracestate: "a=b" } })], {
      handler: () => (span = trace.getSpanContext(context.active())),
    });
    assert.deepEqual([span.traceId, span.traceState.get("a")], ["ab".repeat(16), "b"]);
  });

  it("prunes only old inbox entries", async () => {
    await rows(`insert into outbox.inbox (consumer, message_id, accepted_at)
                select 'pruner', gen_random_uuid(), now() - age
                from unnest('{1 minute, 2 days}'::interval[]) as age`);
    const count = async () =>
      (await rows("select from outbox.inbox where consumer = 'pruner'")).length;
    await consumeAll([message()], {
      name: "pruner",
      inboxRetentionMs: 86_400_000,
      async handler() {
        while ((await count()) > 1) await setTimeout(10);
      },
    });
    assert.equal(await count(), 2);
  });

  it("rejects invalid options", async () => {
    for (const [options, expected] of [
      [{ name: "" }, /name must be 1 to 63 bytes/],
      [{ workers: 0 }, /workers must be an integer/],
      [{ database: libraries.pg.outside }, /result of database\(\)/],
      [{ retries: 3 }, /unknown option "retries"/],
    ]) {
      await assert.rejects(consumeAll([], { handler() {}, ...options }), expected);
    }
  });
});

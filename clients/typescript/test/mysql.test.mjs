// mysql2 and Knex on a real MySQL or MariaDB.
import assert from "node:assert/strict";
import { randomUUID } from "node:crypto";
import { readdirSync, readFileSync } from "node:fs";
import { after, describe, it } from "node:test";
import { setImmediate } from "node:timers/promises";
import { applyOnce, SetupError } from "commitsend";
import * as withKnex from "commitsend/knex";
import * as withMysql2 from "commitsend/mysql2";
import knex from "knex";
import mysql from "mysql2/promise";
import { consumeFromMemory, message } from "./source.mjs";

const uri = process.env.OUTBOX_TEST_MYSQL_URL;
if (!uri) throw new Error("set OUTBOX_TEST_MYSQL_URL to a MySQL superuser's URL");

const TEXT = "Zü🦀 '\"\\?";
const HOUR = 3_600_000;
const own = `typescript_${randomUUID().replaceAll("-", "")}`;
const directory = new URL("../../../migrations/mysql/", import.meta.url);
const files = readdirSync(directory).sort();
const schema = files.map((file) => readFileSync(new URL(file, directory), "utf8")).join("");
const admin = await mysql.createConnection({ uri, multipleStatements: true });
await admin.query(`create database ${own}; use ${own};
  set names utf8mb4 collate utf8mb4_bin, sql_mode = 'STRICT_ALL_TABLES';
  ${schema.replace(/^delimiter .*/gm, "").replaceAll("$$", ";")}
  create table effect (name varchar(36));
  create table slot (id int primary key, n int);
  insert into slot values ${Array.from({ length: 99 }, (_, n) => `(${n + 1}, 0)`)}`);

// The character set must not matter.
const options = { uri, database: own, charset: "latin1" };
const pool = mysql.createPool(options);
const knexDb = knex({ client: "mysql2", connection: { ...options }, log: { warn() {} } });

after(async () => {
  await Promise.all([knexDb.destroy(), pool.end()]);
  await admin.query(`drop database ${own}`);
  await admin.end();
});

const libraries = {
  mysql2: {
    module: withMysql2,
    outside: pool,
    async transaction(work) {
      const connection = await mysql.createConnection(options);
      try {
        await connection.beginTransaction();
        const result = await work(connection);
        await connection.commit();
        return result;
      } finally {
        await connection.end();
      }
    },
    run: (tx, text) => tx.query(text),
  },
  Knex: {
    module: withKnex,
    outside: knexDb,
    transaction: (work) => knexDb.transaction(work),
    run: (tx, text) => tx.raw(text),
  },
};

const rows = async (text, ...values) => (await admin.query(text, values))[0];
const effects = async (id) => (await rows("select 1 from effect where name = ?", id)).length;

/** The rival has written more than the handler, so it wins. */
async function deadlock(run) {
  const rival = await mysql.createConnection(options);
  await rival.beginTransaction();
  await rival.query("update slot set n = n + 1 where id > 1");
  await run("update slot set n = n + 1 where id = 1");
  const waiting = rival.query("update slot set n = n + 1 where id = 1");
  try {
    await run("update slot set n = n + 1 where id = 2");
  } finally {
    await waiting;
    await rival.end();
  }
}

for (const [library, { module, outside, transaction, run }] of Object.entries(libraries)) {
  const database = module.database(outside);
  const write = (tx, id) => run(tx, `insert into effect values ('${id}')`);

  describe(`MySQL with ${library}`, { timeout: 120_000 }, () => {
    it("commits and rolls back messages with the transaction", async () => {
      const mark = await module.markOutbox(outside);
      const failing = transaction(async (tx) => {
        await module.enqueue(tx, "orders", "lost");
        await module.enqueue(tx, "bad topic", 1);
      });
      await assert.rejects(failing, /invalid character/);
      const id = await transaction((tx) => module.enqueue(tx, "orders", { id: 1 }));
      const stored = await module.enqueuedSince(outside, mark);
      assert.deepEqual(
        stored.map((each) => [each.id, each.json(), each.key]),
        [[id, { id: 1 }, null]],
      );
      assert.match(id, /^.{14}7.{4}[89ab]/);
    });

    it("stores every field, singly and in a batch", async () => {
      const full = {
        topic: "orders",
        payload: Buffer.from([0, 255]),
        key: TEXT,
        headers: { h: TEXT },
        contentType: "a/b",
        id: randomUUID(),
        deliverAfter: new Date("2100-01-02T03:04:05.006Z"),
        expiresAt: new Date("2101-01-01T00:00:00Z"),
      };
      const sent = [
        full,
        { topic: "orders", payload: TEXT, delayMs: HOUR, expiresInMs: 2 * HOUR },
        { topic: "orders", payload: null, key: "k", tombstone: true },
      ];
      const mark = await module.markOutbox(outside);
      const before = Date.now();
      const ids = await transaction(async (tx) => {
        const all = await module.enqueueMany(tx, sent);
        for (const { topic, payload, ...rest } of sent) {
          all.push(await module.enqueue(tx, topic, payload, rest));
        }
        return all;
      });
      const stored = await module.enqueuedSince(outside, mark);
      assert.deepEqual(
        stored.map(({ id }) => id),
        ids,
      );
      for (const [first, delayed, tombstone] of [stored.slice(0, 3), stored.slice(3)]) {
        assert.deepEqual(first, { ...full, json: first.json });
        assert.equal(delayed.payload.toString(), TEXT);
        assert.ok(delayed.deliverAfter - HOUR >= before);
        assert.equal(delayed.expiresAt - delayed.deliverAfter, HOUR);
        assert.deepEqual(
          [tombstone.payload.length, tombstone.headers],
          [0, { "outbox-tombstone": "true" }],
        );
      }
    });

    it("enqueues and accepts only inside a transaction", async () => {
      const entry = { consumer: "billing", messageId: randomUUID() };
      await assert.rejects(module.enqueue(outside, "orders", 1), /outside a transaction/);
      await assert.rejects(module.accept(outside, entry), /outside a transaction/);
      assert.ok(await module.enqueue(outside, "orders", 1, { allowAutocommit: true }));
      assert.equal(await transaction((tx) => module.accept(tx, entry)), true);
      assert.equal(await applyOnce(database, entry, assert.fail), false);
      assert.equal(Number((await run(outside, "select @@autocommit as value"))[0][0].value), 1);
    });

    it("uses no attempt for a deadlock or an outage, and skips a duplicate", async () => {
      const failures = [
        (tx) => deadlock((text) => run(tx, text)),
        (tx) => run(tx, "signal sqlstate 'HY000' set mysql_errno = 1290"),
        (tx) => run(tx, "kill connection_id()"),
      ];
      const one = message();
      const attempts = [];
      await consumeFromMemory([one, one], {
        name: randomUUID(),
        database,
        async handler({ attempt, id }, tx) {
          attempts.push(attempt);
          await write(tx, id);
          await failures.shift()?.(tx);
        },
      });
      assert.deepEqual([attempts, await effects(one.id)], [[1, 1, 1, 1], 1]);
    });

    it("dead-letters a handler that fails or ignores a deadlock", async () => {
      const name = randomUUID();
      const sent = [message({ topic: "fails", headers: { h: TEXT } }), message()];
      await consumeFromMemory(sent, {
        name,
        database,
        async handler({ topic, id }, tx) {
          if (topic === "fails") throw new Error(TEXT);
          await assert.rejects(
            deadlock((text) => run(tx, text)),
            { errno: 1213 },
          );
          await write(tx, id);
        },
      });
      const [failed, ignored] = await rows(
        "select * from outbox_inbox_dead where consumer = ? order by id",
        name,
      );
      assert.deepEqual(
        [`${failed.error}`, JSON.parse(failed.headers), `${failed.payload}`, failed.attempts],
        [TEXT, { h: TEXT }, "{}", 2],
      );
      assert.match(`${ignored.error}`, /its transaction had ended/);
      assert.deepEqual([ignored.record_offset, await effects(sent[1].id)], [1, 0]);
    });

    it("reports progress and prunes the inbox", async (test) => {
      const name = randomUUID();
      await rows("insert into outbox_inbox values (?, 'old', '2000-01-01')", name);
      const both = `select 1 from outbox_inbox_pruned join outbox_inbox_consumer using (consumer)
                    where consumer = ?`;
      await consumeFromMemory([message()], {
        name,
        database,
        inboxRetentionMs: HOUR,
        async handler() {
          while ((await rows(both, name)).length === 0 && !test.signal.aborted)
            await setImmediate();
        },
      });
      assert.equal((await rows("select 1 from outbox_inbox where consumer = ?", name)).length, 1);
    });
  });
}

it("mysql2 rejects a connection in autocommit, the callback API and a missing schema", async () => {
  const connection = await mysql.createConnection({ uri, database: "mysql" });
  try {
    await assert.rejects(withMysql2.enqueue(connection, "orders", 1), /outside a transaction/);
    await assert.rejects(withMysql2.enqueue(connection.connection, "orders", 1), /promise API/);
    await connection.beginTransaction();
    await assert.rejects(withMysql2.enqueue(connection, "orders", 1), SetupError);
  } finally {
    await connection.end();
  }
});

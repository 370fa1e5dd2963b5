// Each library on a real MySQL or MariaDB.
import assert from "node:assert/strict";
import { randomUUID } from "node:crypto";
import { readdirSync, readFileSync } from "node:fs";
import { after, describe, it } from "node:test";
import { setImmediate } from "node:timers/promises";
import { applyOnce, SetupError } from "commitsend";
import * as withMysql2 from "commitsend/mysql2";
import * as withPrisma from "commitsend/prisma";
import mysql from "mysql2/promise";
import { PrismaClient } from "../build/prisma-mysql/index.js";
import { testCalls } from "./calls.mjs";
import { closeAll, mariaDbAdapter, openAll, PRISMA_LIMITS as LIMITS } from "./libraries.mjs";
import { testNested } from "./nested.mjs";
import { testQueue } from "./queue.mjs";
import { testScenarios } from "./scenarios.mjs";
import { testSlowHandlers } from "./slow-handlers.mjs";
import { consumeFromMemory, message } from "./source.mjs";
import { testTestOutbox } from "./test-outbox.mjs";
import { testTypeOrm } from "./typeorm.mjs";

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
  create table outbox_migrations (version int, additive boolean);
  create table effect (name varchar(36));
  create procedure conflict() signal sqlstate '40001' set mysql_errno = 1213;
  create table slot (id int primary key, n int);
  insert into slot values ${Array.from({ length: 99 }, (_, n) => `(${n + 1}, 0)`)}`);

// The character set must not matter.
const options = { uri, database: own, charset: "latin1" };
const url = Object.assign(new URL(uri), { pathname: own }).href;
const libraries = await openAll(url);

after(async () => {
  await closeAll(libraries);
  await admin.query(`drop database ${own}`);
  await admin.end();
});

testCalls("MySQL", libraries, "call outbox_set_payload_limit(2097152)");
testQueue("MySQL", libraries);
testTestOutbox("MySQL", libraries, {
  connect: () => mysql.createConnection(options),
  addDestination: `insert into outbox_destination (name, publisher, config, paused)
                   values ('d', 'd', '{}', false)`,
});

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

for (const [library, { module, outside, database, transaction, run }] of Object.entries(
  libraries,
)) {
  const write = (tx, id) => run(tx, `insert into effect values ('${id}')`);

  describe(`MySQL with ${library}`, { timeout: 300_000 }, () => {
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
      const autocommit = { strings: ["select concat(@@autocommit) as value"], values: [] };
      assert.match(`${(await database.query(outside, autocommit))[0].value}`, /^(1|ON)$/);
    });

    it("enqueues nothing after a deadlock or beside a failing sibling", async () => {
      const mark = await module.markOutbox(outside);
      const own = transaction(async (tx) => {
        await assert.rejects(deadlock((text) => run(tx, text)));
        await assert.rejects(module.enqueue(tx, "orders", 1), /outside a transaction/);
      });
      // Only Sequelize notices the rollback.
      await (library === "Sequelize" ? assert.rejects(own, /cannot be committed/) : own);
      const ignoring = database.transaction(async (tx) => {
        await module.enqueue(tx, "orders", 1);
        await assert.rejects(deadlock((text) => run(tx, text)));
      });
      await assert.rejects(ignoring, /its transaction had ended|ended its transaction/);
      for (const begin of [transaction, database.transaction]) {
        let siblings;
        const failing = begin((tx) => {
          const tasks = [{}, { delayMs: 1 }].map((times) => module.enqueue(tx, "orders", 1, times));
          siblings = Promise.allSettled(tasks);
          return Promise.all([...tasks, Promise.reject(new Error("a check failed"))]);
        });
        await assert.rejects(failing, /a check failed/);
        await siblings;
      }
      assert.deepEqual(await module.enqueuedSince(outside, mark), []);
    });

    it("enqueues concurrently in one transaction", async () => {
      const mark = await module.markOutbox(outside);
      const ids = await database.transaction((tx) =>
        Promise.all([1, 2, 3].map((n) => module.enqueue(tx, "orders", n))),
      );
      const stored = await module.enqueuedSince(outside, mark);
      assert.deepEqual(stored.map(({ id }) => id).sort(), ids.sort());
    });

    it("retries a message with its content, and applies it once", async () => {
      const failures = [
        (tx) => deadlock((text) => run(tx, text)),
        (tx) => run(tx, "kill connection_id()"),
      ];
      const one = message({ payload: Buffer.alloc(200_000, 255), headers: { h: TEXT } });
      const seen = [];
      const dead = await consumeFromMemory([one, one], {
        database,
        maxAttempts: 3,
        async handler(each, tx) {
          seen.push(each);
          await write(tx, each.id);
          await failures.shift()?.(tx);
        },
      });
      assert.deepEqual([seen.length, dead, await effects(one.id)], [3, [], 1]);
      assert.deepEqual(seen[2], { ...one, attempt: 3, keyText: "k", json: seen[2].json });
    });

    it("dead-letters a handler that fails, commits or ignores a deadlock", async () => {
      const handlers = {
        fails: () => Promise.reject(new Error(TEXT)),
        commits: (tx) => run(tx, "commit"),
        async ignores(tx, id) {
          await assert.rejects(deadlock((text) => run(tx, text)));
          await write(tx, id);
        },
      };
      const sent = Object.keys(handlers).map((topic) => message({ topic }));
      const [failed, committed, ignored] = await consumeFromMemory(sent, {
        database,
        handler: ({ topic, id }, tx) => handlers[topic](tx, id),
      });
      assert.deepEqual([failed.error, failed.attempts, committed.attempts], [TEXT, 2, 1]);
      assert.match(committed.error, /ended its transaction with a commit/);
      assert.match(ignored.error, /ended its transaction/);
      assert.deepEqual([ignored.attempts, await effects(sent[2].id)], [2, 0]);
    });

    it("cancels the statement of a handler that times out", async () => {
      const [letter] = await consumeFromMemory([message()], {
        database,
        maxAttempts: 1,
        handlerTimeoutMs: 100,
        handler: (_, tx) => run(tx, "do sleep(3600)"),
      });
      assert.match(letter.error, /timed out/);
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
        reportIntervalMs: 50,
        async handler() {
          while ((await rows(both, name)).length === 0 && !test.signal.aborted)
            await setImmediate();
        },
      });
      assert.equal((await rows("select 1 from outbox_inbox where consumer = ?", name)).length, 2);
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

it("Prisma's plain adapter is rejected with a hint", async () => {
  const plain = new PrismaClient({ adapter: mariaDbAdapter(url) });
  try {
    const enqueuing = plain.$transaction((tx) => withPrisma.enqueue(tx, "orders", 1), LIMITS);
    await assert.rejects(enqueuing, /withProcedures/);
    const database = withPrisma.database(plain, LIMITS);
    await assert.rejects(consumeFromMemory([], { database, handler() {} }), /withProcedures/);
  } finally {
    await plain.$disconnect();
  }
});

const sleep = "do sleep(3601)";
const running = "select 1 from information_schema.processlist where db = ? and info = ?";
testSlowHandlers("MySQL", libraries, {
  sleep,
  sleepers: async () => (await admin.query(running, [own, sleep]))[0].length,
  effects,
});
testNested("MySQL", libraries, effects);
testTypeOrm("MySQL", libraries.TypeORM);
testScenarios("MySQL", {
  url,
  rows,
  // No variable shows the level of one transaction.
  async level(read) {
    const slot = "select n as value from slot where id = 1";
    const before = await read(slot);
    if ((await rows(`${slot} for update skip locked`)).length === 0) return "serializable";
    await rows("update slot set n = n + 1 where id = 1");
    return before === (await read(slot)) ? "repeatable read" : "read committed";
  },
  byDefault: "repeatable read",
  settings: "select concat(@@autocommit, @@sql_mode, @@innodb_lock_wait_timeout) as value",
  conflict: "call conflict()",
});

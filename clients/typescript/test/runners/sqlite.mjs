// The fake, with each library on a real SQLite database.
import assert from "node:assert/strict";
import { randomUUID } from "node:crypto";
import { test } from "node:test";
import { PrismaLibSql } from "@prisma/adapter-libsql";
import Sqlite from "better-sqlite3";
import { applyOnce } from "commitsend";
import * as withDrizzle from "commitsend/drizzle";
import * as withKnex from "commitsend/knex";
import * as withKysely from "commitsend/kysely";
import * as withPrisma from "commitsend/prisma";
import { FakeOutbox } from "commitsend/testing";
import * as withTypeOrm from "commitsend/typeorm";
import { drizzle } from "drizzle-orm/libsql";
import knex from "knex";
import { Kysely, SqliteDialect } from "kysely";
import { DataSource } from "typeorm";
import { PrismaClient } from "./prisma/index.js";

const HINT = /^SetupError: the outbox needs PostgreSQL or MySQL, not SQLite. Hint: .*FakeOutbox/;

async function usesTheFake({ enqueue, migrate, database }, handle, transaction, run) {
  const place = () => transaction((tx) => enqueue(tx, "orders", 1));
  await assert.rejects(place(), HINT);
  await assert.rejects(migrate(handle), HINT);
  const db = run && database(handle);
  const fake = FakeOutbox.start({ database: db });
  try {
    await migrate(handle);
    await place();
    assert.equal((await fake.enqueued()).length, 1);
    if (!run) return;
    await run(handle, "create table effect (n integer)");
    const insert = (tx) => run(tx, "insert into effect values (1) returning n");
    await fake.subscribe((_, tx) => insert(tx), "orders").drain({ twice: true });
    const entry = { consumer: "c", messageId: randomUUID() };
    for (const isNew of [true, false]) assert.equal(await applyOnce(db, entry, insert), isNew);
    assert.equal((await run(handle, "select n from effect")).length, 2);
  } finally {
    fake.stop();
  }
}

test("Knex", async (t) => {
  const connection = { filename: "knex.db" };
  const db = knex({ client: "better-sqlite3", connection, useNullAsDefault: true });
  t.after(() => db.destroy());
  await usesTheFake(
    withKnex,
    db,
    (work) => db.transaction(work),
    (tx, text) => tx.raw(text),
  );
});

test("Prisma", async (t) => {
  const db = new PrismaClient({ adapter: new PrismaLibSql({ url: "file:prisma.db" }) });
  t.after(() => db.$disconnect());
  await usesTheFake(
    withPrisma,
    db,
    (work) => db.$transaction(work),
    (tx, text) => tx.$queryRawUnsafe(text),
  );
});

test("Drizzle", async () => {
  const db = drizzle("file:drizzle.db");
  await usesTheFake(withDrizzle, db, (work) => db.transaction(work));
});

test("Kysely", async () => {
  const db = new Kysely({ dialect: new SqliteDialect({ database: new Sqlite("kysely.db") }) });
  await usesTheFake(withKysely, db, withKysely.database(db).transaction);
});

test("TypeORM", async (t) => {
  const options = { type: "better-sqlite3", driver: Sqlite, database: "typeorm.db" };
  const db = await withTypeOrm.joinTransactions(new DataSource(options)).initialize();
  t.after(() => db.destroy());
  await usesTheFake(
    withTypeOrm,
    db,
    (work) => db.transaction(work),
    (_, text) => db.query(text),
  );
});

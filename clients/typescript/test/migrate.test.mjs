import assert from "node:assert/strict";
import { randomUUID } from "node:crypto";
import { readFileSync } from "node:fs";
import { describe, it } from "node:test";
import { PrismaMariaDb } from "@prisma/adapter-mariadb";
import { PrismaPg } from "@prisma/adapter-pg";
import { mysqlTables } from "commitsend";
import * as withDrizzle from "commitsend/drizzle";
import * as withKnex from "commitsend/knex";
import * as withMysql2 from "commitsend/mysql2";
import * as withPg from "commitsend/pg";
import * as withPrisma from "commitsend/prisma";
import { drizzle as drizzleMySql } from "drizzle-orm/mysql2";
import { drizzle } from "drizzle-orm/node-postgres";
import knex from "knex";
import mysql from "mysql2/promise";
import pg from "pg";
import { PrismaClient as MySqlClient } from "../build/prisma-mysql/index.js";
import { PrismaClient } from "../build/prisma/index.js";
import { open } from "./libraries.mjs";
import { custom } from "./scenarios.mjs";

// Kysely 0.29 moved it.
const { Migrator } = await import("kysely/migration").catch(() => import("kysely"));

const { OUTBOX_TEST_POSTGRES_URL: POSTGRES, OUTBOX_TEST_MYSQL_URL: MYSQL } = process.env;
const ANYWHERE = { allowAutocommit: true };

/** Calls `work` with the URL of a new database, and a pool for it. */
async function inEmpty(server, work) {
  const connect = (url) =>
    server === MYSQL ? mysql.createPool(url) : new pg.Pool({ connectionString: url });
  const name = `typescript_${randomUUID().replaceAll("-", "")}`;
  const url = Object.assign(new URL(server), { pathname: name }).href;
  const [admin, pool] = [connect(server), connect(url)];
  await admin.query(`create database ${name}`);
  try {
    await work(url, pool);
  } finally {
    await pool.end();
    await admin.query(`drop database ${name}`);
    await admin.end();
  }
}

async function installs({ migrate, enqueue, enqueuedSince }, handle) {
  await migrate(handle);
  const id = await enqueue(handle, "t", 1, ANYWHERE);
  await migrate(handle);
  assert.equal((await enqueuedSince(handle, 0n))[0].id, id);
}

describe("migrate on PostgreSQL, in parallel databases", { concurrency: true }, () => {
  it("joins a transaction of pg, and keeps its settings", () =>
    inEmpty(POSTGRES, async (_, pool) => {
      const client = await pool.connect();
      try {
        await client.query("set search_path = app; set lock_timeout = '77s'; begin");
        // PL/pgSQL defines its settings when it is loaded.
        await client.query("do 'begin end'");
        const settings = async () => (await client.query("show all")).rows;
        const before = await settings();
        await installs(withPg, client);
        assert.deepEqual(await settings(), before);
        await client.query("rollback");
        await assert.rejects(withPg.markOutbox(client), /does not exist/);
      } finally {
        client.release();
      }
    }));

  it("runs as a migration of Knex", () =>
    inEmpty(POSTGRES, (url) => asKnexMigration({ client: "pg", connection: url })));

  it("runs with Drizzle, whose error does not quote the script", () =>
    inEmpty(POSTGRES, async (_, pool) => {
      const db = drizzle(pool);
      const readOnly = db.transaction(withDrizzle.migrate, { accessMode: "read only" });
      await assert.rejects(readOnly, /^error: cannot execute .* read-only transaction$/);
      await installs(withDrizzle, db);
    }));

  it("installs from several connections at once", () =>
    inEmpty(POSTGRES, async (_, pool) => {
      await Promise.all([1, 2, 3].map(() => withPg.migrate(pool)));
      assert.equal(await withPg.markOutbox(pool), 0n);
    }));

  it("runs with Prisma", () =>
    inEmpty(POSTGRES, async (connectionString) => {
      const prisma = new PrismaClient({ adapter: new PrismaPg({ connectionString }) });
      await installs(withPrisma, prisma).finally(() => prisma.$disconnect());
    }));
});

async function asKnexMigration(config) {
  const db = knex({ ...config, pool: { min: 0, max: 1 } });
  const migrationSource = {
    getMigrations: async () => ["outbox"],
    getMigrationName: (name) => name,
    getMigration: async () => ({ up: withKnex.migrate, down() {} }),
  };
  try {
    assert.deepEqual(await db.migrate.latest({ migrationSource }), [1, ["outbox"]]);
    assert.equal(await withKnex.markOutbox(db), 0n);
    await installs(withKnex, db);
  } finally {
    await db.destroy();
  }
}

describe("migrate on MySQL, in parallel databases", { concurrency: true }, () => {
  it("keeps the session after a failure and after an install", () =>
    inEmpty(MYSQL, async (uri) => {
      const db = await mysql.createConnection({ uri, charset: "latin1", namedPlaceholders: true });
      const session = async () => {
        const [rows] = await db.query(`
          select @@sql_mode, @@character_set_client, @@character_set_results, @@autocommit,
                 @@collation_connection, hex('é') as sent, release_all_locks() as locks`);
        return rows;
      };
      try {
        await db.query("set sql_mode = 'ANSI_QUOTES', autocommit = 0");
        await db.query("create table outbox_migrations (name text)");
        const before = await session();
        await assert.rejects(withMysql2.migrate(db), /outbox_migrations|Column count/);
        assert.deepEqual(await session(), before);
        await db.query("drop table outbox_migrations");
        await installs(withMysql2, db);
        assert.deepEqual(await session(), before);
        // The second call found the schema current, and committed nothing.
        await db.rollback();
        assert.deepEqual(await withMysql2.enqueuedSince(db, 0n), []);
        const [tables] = await db.query({ sql: "show tables", rowsAsArray: true });
        assert.deepEqual(mysqlTables().sort(), tables.flat().sort());
      } finally {
        await db.end();
      }
    }));

  it("upgrades version 3 from two connections at once, and not with Prisma", () =>
    inEmpty(MYSQL, async (uri, pool) => {
      const old = ["0001_inbox", "0002_enqueue", "0003_delivery"].map((name) =>
        readFileSync(new URL(`../../../migrations/mysql/${name}.sql`, import.meta.url), "utf8"),
      );
      const script = readFileSync(new URL("../../schema.mysql.sql", import.meta.url), "utf8");
      const history = script.match(
        /^(create table if not exists outbox_migrations|insert .* outbox_migrations values \([123],)[^$]*/gm,
      );
      const admin = await mysql.createConnection({ uri, multipleStatements: true });
      const statements = old
        .join("")
        .replace(/^delimiter .*/gm, "")
        .replaceAll("$$", ";");
      await admin.query(statements + history.join(";")).finally(() => admin.end());

      const adapter = new PrismaMariaDb(`${uri}?connectTimeout=60000&acquireTimeout=120000`);
      const prisma = new MySqlClient({ adapter });
      try {
        await assert.rejects(withPrisma.migrate(prisma), /^SetupError: .*commitsend\/mysql2/);
        await Promise.all([withMysql2.migrate(pool), withDrizzle.migrate(drizzleMySql(pool))]);
        await withPrisma.migrate(prisma);
      } finally {
        await prisma.$disconnect();
      }
      assert.equal(await withMysql2.cancelTimer(pool, "new in version 4", ANYWHERE), false);
    }));

  it("runs as a migration of Knex", () =>
    inEmpty(MYSQL, (uri) => asKnexMigration({ client: "mysql2", connection: { uri } })));
});

/** Calls `up` as each library's migration tool does. */
const tools = {
  async TypeORM(source, up) {
    source.migrations.push({ name: "Outbox1700000000000", up });
    await source.runMigrations();
  },
  async Kysely(db, up) {
    const provider = { getMigrations: async () => ({ outbox: { up } }) };
    const { error } = await new Migrator({ db, provider }).migrateToLatest();
    assert.ifError(error);
  },
  Sequelize: (db, up) => up(db.getQueryInterface().sequelize),
};

for (const [title, server, version, more] of [
  ["PostgreSQL", POSTGRES, 30, "postgres.js"],
  ["MySQL", MYSQL, 6, "a custom driver"],
]) {
  for (const name of [...Object.keys(tools), more]) {
    it(`migrates to a version on ${title} with ${name}`, () =>
      inEmpty(server, async (url) => {
        const { module, outside, close } = await (open[name] ?? custom)(url);
        const up = (handle) => module.migrate(handle, { version });
        try {
          await assert.rejects(module.migrate(outside, { version: 999 }), /999.* Hint: upgrade/);
          await assert.rejects(module.migrate(outside, { version: "1" }), RangeError);
          await assert.rejects(module.markOutbox(outside), /^SetupError/);
          await (tools[name] ?? up)(outside, up);
          assert.equal(await module.markOutbox(outside), 0n);
          await installs(module, outside);
        } finally {
          await close();
        }
      }));
  }
}

import { randomUUID } from "node:crypto";
import { readFileSync } from "node:fs";
import { after } from "node:test";
import { PrismaPg } from "@prisma/adapter-pg";
import * as withDrizzle from "commitsend/drizzle";
import * as withKnex from "commitsend/knex";
import * as withPg from "commitsend/pg";
import * as withPrisma from "commitsend/prisma";
import { sql } from "drizzle-orm";
import { drizzle } from "drizzle-orm/node-postgres";
import knex from "knex";
import pg from "pg";
import { PrismaClient } from "../build/prisma/index.js";

const serverUrl = process.env.OUTBOX_TEST_POSTGRES_URL;
if (!serverUrl) throw new Error("set OUTBOX_TEST_POSTGRES_URL to a PostgreSQL superuser's URL");

const name = `typescript_${randomUUID().replaceAll("-", "")}`;
const server = new pg.Client(serverUrl);
await server.connect();
await server.query(`create database ${name}`);
const url = Object.assign(new URL(serverUrl), { pathname: name }).href;

export const pool = new pg.Pool({ connectionString: url });
await pool.query(readFileSync(new URL("../../schema.sql", import.meta.url), "utf8"));
await pool.query(`create table effect (name text primary key); create table "Order" (id bigint)`);

export const prisma = new PrismaClient({ adapter: new PrismaPg({ connectionString: url }) });
const knexDb = knex({ client: "pg", connection: url, log: { warn() {} } });
const drizzleDb = drizzle(pool);

after(async () => {
  await Promise.all([prisma.$disconnect(), knexDb.destroy(), pool.end()]);
  await server.query(`drop database ${name} with (force)`);
  await server.end();
});

/** For each library: its module, a handle outside a transaction, and its own ways to run SQL. */
export const libraries = {
  pg: {
    module: withPg,
    outside: pool,
    database: withPg.database(pool),
    transaction: (work) => withPg.database(pool).transaction(work),
    run: (tx, text) => tx.query(text),
  },
  Prisma: {
    module: withPrisma,
    outside: prisma,
    database: withPrisma.database(prisma),
    transaction: (work) => prisma.$transaction(work, { maxWait: 60_000, timeout: 60_000 }),
    run: (tx, text) => tx.$executeRawUnsafe(text),
  },
  Knex: {
    module: withKnex,
    outside: knexDb,
    database: withKnex.database(knexDb),
    transaction: (work) => knexDb.transaction(work),
    run: (tx, text) => tx.raw(text),
  },
  Drizzle: {
    module: withDrizzle,
    outside: drizzleDb,
    database: withDrizzle.database(pool, (client) => drizzle(client)),
    transaction: (work) => drizzleDb.transaction(work),
    run: (tx, text) => tx.execute(sql.raw(text)),
  },
};

export async function rows(text, ...values) {
  return (await pool.query(text, values)).rows;
}

export async function hasEffect(effect) {
  return (await rows("select from effect where name = $1", effect)).length === 1;
}

export async function sessionsRunning(statement) {
  const active = "select from pg_stat_activity where (datname, query, state) = ($1, $2, 'active')";
  return (await server.query(active, [name, statement])).rowCount;
}

/** A statement that fails with the given SQLSTATE. */
export function raise(state) {
  return `do $$ begin raise 'raised by the test' using errcode = '${state}'; end $$`;
}

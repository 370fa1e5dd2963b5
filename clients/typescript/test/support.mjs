import { randomUUID } from "node:crypto";
import { readFileSync } from "node:fs";
import { after } from "node:test";
import pg from "pg";
import { closeAll, openAll } from "./libraries.mjs";

const serverUrl = process.env.OUTBOX_TEST_POSTGRES_URL;
if (!serverUrl) throw new Error("set OUTBOX_TEST_POSTGRES_URL to a PostgreSQL superuser's URL");

const name = `typescript_${randomUUID().replaceAll("-", "")}`;
const server = new pg.Client(serverUrl);
await server.connect();
await server.query(`create database ${name}`);
export const url = Object.assign(new URL(serverUrl), { pathname: name }).href;

export const libraries = await openAll(url);
export const pool = libraries.pg.outside;
await pool.query(readFileSync(new URL("../../schema.sql", import.meta.url), "utf8"));
await pool.query(`create table effect (name text primary key)`);

after(async () => {
  await closeAll(libraries);
  await server.query(`drop database ${name} with (force)`);
  await server.end();
});

/** Applies to later connections. Returns what undoes it. */
export async function defaultToSerializable() {
  await server.query(`alter database ${name} set default_transaction_isolation = serializable`);
  return () => server.query(`alter database ${name} reset all`);
}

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

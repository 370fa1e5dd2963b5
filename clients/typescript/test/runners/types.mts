// Compiled, and never run.
import {
  consume,
  type ConsumerOptions,
  type Delivery,
  handlers,
  type Message,
  type Source,
  type TransactionOf,
} from "commitsend";
import * as withDrizzle from "commitsend/drizzle";
import * as withKysely from "commitsend/kysely";
import { database, migrate } from "commitsend/pg";
import * as withPostgres from "commitsend/postgres";
import * as withSequelize from "commitsend/sequelize";
import { FakeOutbox, runHandler, TestOutbox } from "commitsend/testing";
import { drizzle } from "drizzle-orm/node-postgres";
import type { Knex } from "knex";
import type { Kysely } from "kysely";
import type { Pool, PoolClient } from "pg";
import type { Sql } from "postgres";
import type { Sequelize } from "sequelize";
import * as v from "valibot";
import { z } from "zod";
import { billing } from "./manual.mjs";

declare const pool: Pool, client: PoolClient, trx: Knex.Transaction, source: Source;
declare const released: ConsumerOptions<PoolClient>, handBuilt: Omit<Message, "type">;

await Promise.all([pool].map(migrate));
await migrate(pool, { version: 30 });
await consume({ name: "a", database: database(pool), source, handler: billing });
await consume({ name: "a", database: database(pool), source, handler: (m) => m.type.length });
await consume(released);
await released.handler(handBuilt, client);
await runHandler(billing, client, "orders", {}, { type: "a", attempt: 2 });
(await TestOutbox.start(client)).subscribe(billing, "orders");
(await TestOutbox.start(database(pool))).subscribe(billing, "orders");
FakeOutbox.current<PoolClient>().subscribe(billing, "orders");
// @ts-expect-error -- the handler needs another library's transaction
(await TestOutbox.start(trx)).subscribe(billing, "orders");

const db = withDrizzle.database(pool, (each) => drizzle(each));
const isText = (value: unknown): value is string => typeof value === "string";
const table = handlers<TransactionOf<typeof db>>()
  .on("a", v.object({ n: v.number() }), ({ n }, tx) => tx.execute(n.toFixed()))
  .on("b", isText, (text) => text.length)
  .on(
    "c",
    async (value) => Number(value),
    (n) => n.toFixed(),
  )
  .on("d", (order: { id: number }) => order.id)
  // @ts-expect-error -- the schema has no such field
  .on("e", z.object({ n: z.number() }), ({ m }) => m);
await consume({ name: "a", database: db, source, handler: table });

const common = { name: "a", database: database(pool) };
const charging = handlers<Delivery<PoolClient>>().on("a", (_, { signal }) => signal.aborted);
await consume({ ...common, handler: (_, tx) => tx.query("") });
await consume({ ...common, transactional: false, handler: charging, connections: 2 });
await consume({
  ...common,
  transactional: false,
  handler: (m, d) => d.transaction((tx) => tx.query(m.type)),
});
await consume({ ...common, transactional: false, batchHandler: (all, d) => d.signal && all[0] });
await runHandler(charging, client, "orders", {}, { transactional: false });
await runHandler((_, tx) => tx.query(""), client, "orders", {}, { attempt: 2 });
FakeOutbox.current<PoolClient>()
  .subscribe(charging, { transactional: false }, "orders")
  .subscribe((_, tx) => tx.query(""), "orders");
// @ts-expect-error -- the handler needs a transaction
await consume({ ...common, transactional: false, handler: billing });
// @ts-expect-error -- the handler needs a delivery
await consume({ ...common, handler: charging });

declare const kysely: Kysely<{ invoice: { id: number } }>, sql: Sql, sequelize: Sequelize;
await withKysely.database(kysely).transaction(async (tx) => {
  await withKysely.enqueue(tx, "t", await tx.selectFrom("invoice").select("id").execute());
  // @ts-expect-error -- the transaction keeps the application's tables
  tx.selectFrom("other");
});
await withPostgres
  .database(sql)
  .transaction(async (tx) => withPostgres.enqueue(tx, "t", await tx`select 1`));
await TestOutbox.withRollback(withSequelize.database(sequelize), (_, transaction) =>
  sequelize.query("", { transaction }),
);

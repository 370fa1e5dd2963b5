// Each library as an application would set it up. An entry has our `module`, a handle `outside` a
// transaction, the library's own ways to `run` SQL and a `transaction`, and our `database`.
import { PrismaMariaDb } from "@prisma/adapter-mariadb";
import { PrismaPg } from "@prisma/adapter-pg";
import * as withDrizzle from "commitsend/drizzle";
import * as withKnex from "commitsend/knex";
import * as withKysely from "commitsend/kysely";
import * as withMysql2 from "commitsend/mysql2";
import * as withPg from "commitsend/pg";
import * as withPostgres from "commitsend/postgres";
import * as withPrisma from "commitsend/prisma";
import * as withSequelize from "commitsend/sequelize";
import * as withTypeOrm from "commitsend/typeorm";
import { sql } from "drizzle-orm";
import { drizzle as drizzleMySql } from "drizzle-orm/mysql2";
import { drizzle } from "drizzle-orm/node-postgres";
import knex from "knex";
import * as kysely from "kysely";
import mysql from "mysql2/promise";
import pg from "pg";
import postgres from "postgres";
import { Sequelize } from "sequelize";
import { DataSource, EntitySchema } from "typeorm";
import { PrismaClient as MySqlClient } from "../build/prisma-mysql/index.js";
import { PrismaClient } from "../build/prisma/index.js";

export const PRISMA_LIMITS = { maxWait: 120_000, timeout: 120_000 };
export const Effect = new EntitySchema({
  name: "effect",
  columns: { name: { type: "varchar", primary: true } },
});

const ignore = () => {};
const isMySql = (url) => url.startsWith("mysql");
/** The character set must not matter. */
const latin1 = (uri) => ({ uri, charset: "latin1" });

/** Idle connections of all libraries together would exceed the server's limit. */
const IDLE_MS = 500;
const pgPool = (url, more) =>
  new pg.Pool({ connectionString: url, idleTimeoutMillis: IDLE_MS, ...more });

export const mariaDbAdapter = (url) =>
  new PrismaMariaDb(`${url}?connectTimeout=60000&acquireTimeout=120000`);

/** `hook` receives statements through the library's own means of configuration. */
export const open = {
  pg(url, hook = ignore) {
    class Client extends pg.Client {
      query(...parameters) {
        hook(parameters[0]);
        return super.query(...parameters);
      }
    }
    const pool = pgPool(url, { Client });
    return entry(withPg, pool, {
      transaction: (work) => withPg.database(pool).transaction(work),
      run: (tx, text) => tx.query(text),
      close: () => pool.end(),
    });
  },
  mysql2(url, hook = ignore) {
    const queryFormat = (text, values) => (hook(text), mysql.format(text, values));
    const pool = mysql.createPool({ ...latin1(url), queryFormat });
    return entry(withMysql2, pool, {
      async transaction(work) {
        const connection = await mysql.createConnection(latin1(url));
        try {
          await connection.beginTransaction();
          const result = await work(connection);
          await connection.commit();
          return result;
        } catch (error) {
          await connection.rollback();
          throw error;
        } finally {
          await connection.end();
        }
      },
      run: (tx, text) => tx.query(text),
      close: () => pool.end(),
    });
  },
  "postgres.js"(url, hook = ignore) {
    const options = { idle_timeout: IDLE_MS / 1000, transform: postgres.pascal, onnotice: ignore };
    const db = postgres(url, { ...options, debug: (_, text) => hook(text) });
    return entry(withPostgres, db, {
      hidesPool: true,
      // Version 3 neither sends nor rejects the statements that wait behind its own ROLLBACK.
      dropsLateStatements: !("stats" in db),
      transaction: (work) => db.begin(work),
      run: (tx, text) => tx.unsafe(text),
      close: () => db.end({ timeout: 0 }),
    });
  },
  Prisma(url, hook) {
    const client = isMySql(url)
      ? new MySqlClient({ adapter: withPrisma.withProcedures(mariaDbAdapter(url)) })
      : new PrismaClient({ adapter: new PrismaPg({ connectionString: url }) });
    const $executeRawUnsafe = ({ args, query }) => (hook(args[0]), query(args));
    const prisma = hook ? client.$extends({ query: { $executeRawUnsafe } }) : client;
    return entry(withPrisma, prisma, {
      hidesPool: true,
      database: withPrisma.database(prisma, isMySql(url) ? PRISMA_LIMITS : undefined),
      transaction: (work) => prisma.$transaction(work, PRISMA_LIMITS),
      run: (tx, text) => tx.$executeRawUnsafe(text),
      close: () => prisma.$disconnect(),
    });
  },
  Knex(url, hook = ignore) {
    const [client, connection] = isMySql(url) ? ["mysql2", latin1(url)] : ["pg", url];
    const pool = { min: 0, idleTimeoutMillis: IDLE_MS };
    const db = knex({ client, connection, pool, log: { warn: ignore } });
    db.on("query", (query) => hook(query.sql));
    return entry(withKnex, db, {
      transaction: (work) => db.transaction(work),
      run: (tx, text) => tx.raw(text),
      close: () => db.destroy(),
    });
  },
  Drizzle(url, hook = ignore) {
    const pool = isMySql(url) ? mysql.createPool(latin1(url)) : pgPool(url);
    const wrap = (client) =>
      (isMySql(url) ? drizzleMySql : drizzle)(client, { logger: { logQuery: hook } });
    const db = wrap(pool);
    return entry(withDrizzle, db, {
      database: withDrizzle.database(pool, wrap),
      transaction: (work) => db.transaction(work),
      run: (tx, text) => tx.execute(sql.raw(text)),
      close: () => pool.end(),
    });
  },
  Kysely(url, hook = ignore) {
    const survivesOutages = (pool) =>
      pool.on("error", ignore).on("connect", (client) => client.on("error", ignore));
    const db = new kysely.Kysely({
      dialect: isMySql(url)
        ? new kysely.MysqlDialect({ pool: mysql.createPool(latin1(url)).pool })
        : new kysely.PostgresDialect({ pool: survivesOutages(pgPool(url)) }),
      plugins: [new kysely.CamelCasePlugin(), new kysely.ParseJSONResultsPlugin()],
      log: ({ query }) => hook(query.sql),
    });
    return entry(withKysely, db, {
      hidesPool: true,
      transaction: (work) => db.transaction().execute(work),
      run: (tx, text) => kysely.sql.raw(text).execute(tx),
      close: () => db.destroy(),
    });
  },
  async TypeORM(url, hook = ignore) {
    const own = isMySql(url)
      ? { type: "mysql", charset: "latin1" }
      : { type: "postgres", extra: { idleTimeoutMillis: IDLE_MS } };
    const source = await new DataSource({ ...own, url, entities: [Effect] }).initialize();
    source.subscribers.push({ beforeQuery: ({ query }) => hook(query) });
    return entry(withTypeOrm, source, {
      transaction: (work) => source.transaction(work),
      run: (tx, text) => tx.query(text),
      close: () => source.destroy(),
    });
  },
  Sequelize(url, hook = ignore) {
    const logging = (line) => hook(line.replace(/^Executing \(.*?\): /, ""));
    const db = new Sequelize(url, { logging, pool: { max: 10, idle: IDLE_MS } });
    return entry(withSequelize, db, {
      transaction: (work) => db.transaction(work),
      run: (tx, text) => db.query(text, tx === db ? {} : { transaction: tx }),
      close: () => db.close(),
    });
  },
};

function entry(module, outside, rest) {
  return { module, outside, database: rest.database ?? module.database(outside), ...rest };
}

/** Returns the names of the libraries that run on a server. Its plain driver comes first. */
export function namesFor(url) {
  const others = isMySql(url) ? ["pg", "postgres.js"] : ["mysql2"];
  return Object.keys(open).filter((name) => !others.includes(name));
}

export async function openAll(url) {
  const libraries = {};
  for (const name of namesFor(url)) libraries[name] = await open[name](url);
  return libraries;
}

export function closeAll(libraries) {
  return Promise.all(Object.values(libraries).map(({ close }) => close()));
}

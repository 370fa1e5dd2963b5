// The manual's recipes for other libraries, each with the real one.
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { after, test } from "node:test";
import { ClsPluginTransactional, TransactionHost } from "@nestjs-cls/transactional";
import { TransactionalAdapterTypeOrm } from "@nestjs-cls/transactional-adapter-typeorm";
import { NestFactory } from "@nestjs/core";
import { adapter } from "commitsend";
import { database, enqueue } from "commitsend/typeorm";
import { ClsModule } from "nestjs-cls";
import pgPromise from "pg-promise";
import { DataSource, EntitySchema } from "typeorm";
import transactional from "typeorm-transactional";
import { consumeFromMemory, message } from "./source.mjs";

const { MANUAL, DATABASE_URL: url } = process.env;
const Invoice = new EntitySchema({
  name: "invoice",
  columns: { attempt: { type: "int", primary: true } },
});
const dataSource = new DataSource({
  type: "postgres",
  url,
  entities: [Invoice],
  synchronize: true,
});
await dataSource.initialize();
after(() => dataSource.destroy());

function recipe(pattern, scope) {
  const [, code] = pattern.exec(readFileSync(MANUAL, "utf8"));
  return new Function(...Object.keys(scope), `return ${code}`)(...Object.values(scope));
}

async function writesOnce(database, service) {
  await dataSource.query("delete from invoice");
  const level = { strings: ["select current_setting('transaction_isolation') as v"], values: [] };
  const handler = async ({ attempt }, tx) => {
    await service(attempt, tx);
    assert.deepEqual([attempt, ...(await database.query(tx, level))], [2, { v: "serializable" }]);
  };
  const options = { database, handler, isolation: "serializable" };
  assert.deepEqual(await consumeFromMemory([message()], options), []);
  assert.deepEqual(await dataSource.query("table invoice"), [{ attempt: 2 }]);
}

test("nestjs-cls", async () => {
  const providers = [{ provide: DataSource, useValue: dataSource }];
  const plugin = new ClsPluginTransactional({
    imports: [{ module: class Data {}, providers, exports: providers }],
    adapter: new TransactionalAdapterTypeOrm({ dataSourceToken: DataSource }),
  });
  const root = { module: class App {}, imports: [ClsModule.forRoot({ plugins: [plugin] })] };
  const txHost = (await NestFactory.createApplicationContext(root)).get(TransactionHost);
  const begin = recipe(/cls\/transactional` \| `(.*)`/, { txHost });
  await writesOnce(database(dataSource, { begin }), (attempt) =>
    txHost.withTransaction(async () => {
      await enqueue(txHost.tx, "t", await txHost.tx.save(Invoice, { attempt }));
    }),
  );
});

test("typeorm-transactional", async () => {
  const { runInTransaction, StorageDriver } = transactional;
  transactional.initializeTransactionalContext({ storageDriver: StorageDriver.AUTO });
  const invoices = transactional.addTransactionalDataSource(dataSource).getRepository(Invoice);
  const begin = recipe(/typeorm-transactional` \| `(.*)`/, { runInTransaction, dataSource });
  await writesOnce(database(dataSource, { begin }), (attempt) =>
    runInTransaction(async () => enqueue(dataSource, "t", await invoices.save({ attempt }))),
  );
});

test("pg-promise", async (t) => {
  const db = pgPromise()(url);
  t.after(() => db.$pool.end());
  const module = recipe(/= (adapter\(.*?)```/s, { adapter });
  await module.migrate(db);
  await assert.rejects(module.enqueue(db, "t", 1), /outside a transaction/);
  await writesOnce(module.database(db), async (attempt, tx) => {
    await tx.none("insert into invoice values ($1)", [attempt]);
    await module.enqueue(tx, "t", attempt);
  });
});

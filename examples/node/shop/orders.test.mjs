// Tests a day in the life of two orders, without a relay or a broker. It rolls everything back.
//
//     npm install --no-save --prefix . "git+$OUTBOX_GIT" pg
//     DATABASE_URL=postgres://localhost/shop_test node --test orders.test.mjs
import assert from "node:assert/strict";
import { test } from "node:test";
import { migrate } from "commitsend/pg";
import { TestOutbox } from "commitsend/testing";
import pg from "pg";
import { deadlines, PAYMENT_DEADLINE_MS, payOrder, placeOrder } from "./orders.mjs";

test("an order that is not paid in time is canceled", async (t) => {
  const tx = new pg.Client(process.env.DATABASE_URL);
  await tx.connect();
  t.after(() => tx.end());
  await tx.query("begin");
  await migrate(tx);
  await tx.query("create temporary table orders (id integer primary key, state text)");
  const outbox = await TestOutbox.start(tx);
  outbox.subscribe(deadlines, "orders");

  await placeOrder(tx, 42);
  await placeOrder(tx, 43);
  await payOrder(tx, 42);
  await outbox.drain({ twice: true });
  await outbox.advance(PAYMENT_DEADLINE_MS);
  await outbox.drain();

  const { rows } = await tx.query("select id, state from orders order by id");
  assert.deepEqual(rows, [
    { id: 42, state: "paid" },
    { id: 43, state: "canceled" },
  ]);
});

// An application's producer and handlers, with the package commitsend. orders.test.mjs runs them.
import { handlers } from "commitsend";
import { cancelTimer, enqueue, setTimer } from "commitsend/pg";

export const PAYMENT_DEADLINE_MS = 24 * 3_600_000;

export async function placeOrder(tx, id) {
  await tx.query("insert into orders (id, state) values ($1, 'placed')", [id]);
  await enqueue(tx, "orders", { id }, { type: "order.placed", key: id });
}

export async function payOrder(tx, id) {
  await tx.query("update orders set state = 'paid' where id = $1", [id]);
  await enqueue(tx, "orders", { id }, { type: "order.paid", key: id });
}

const isOrder = (value) => Number.isInteger(value?.id);

/** In production, this is the `handler` of `consume`. */
export const deadlines = handlers()
  .on("order.placed", isOrder, async ({ id }, tx) => {
    const options = { type: "order.overdue", key: id, afterMs: PAYMENT_DEADLINE_MS };
    await setTimer(tx, `deadline-${id}`, "orders", { id }, options);
  })
  .on("order.paid", isOrder, ({ id }, tx) => cancelTimer(tx, `deadline-${id}`))
  .on("order.overdue", isOrder, ({ id }, tx) =>
    tx.query("update orders set state = 'canceled' where id = $1 and state = 'placed'", [id]),
  );

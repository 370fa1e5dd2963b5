// What must work under node:test, Jest and Vitest. Each passes the modules as it has loaded them.
const assert = require("node:assert/strict");
const { drizzle } = require("drizzle-orm/node-postgres");
const { Client } = require("pg");
const { placeOrder } = require("./app.cjs");

module.exports = (test, { handlers }, { FakeOutbox, TestOutbox }) => {
  async function billed(outbox, place) {
    const ids = [];
    const billing = handlers().on("order.placed", ({ id }) => ids.push(id));
    await place(42);
    await outbox.subscribe(billing, "orders").drain();
    return ids.join();
  }

  test("the setup file has turned the fake on", async () => {
    assert.equal(await billed(FakeOutbox.current(), (id) => placeOrder(null, id)), "42");
  });

  test("a test turns it off to use the database", async () => {
    FakeOutbox.current().stop();
    const client = new Client(process.env.DATABASE_URL);
    await client.connect();
    try {
      await drizzle(client).transaction(async (tx) => {
        assert.equal(
          await billed(await TestOutbox.start(tx), (id) => placeOrder(client, id)),
          "42",
        );
      });
    } finally {
      await client.end();
    }
  });
};

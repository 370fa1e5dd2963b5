// The driver for postgres.js, with a mock of the library.
import assert from "node:assert/strict";
import { it } from "node:test";
import { setImmediate } from "node:timers/promises";
import { driver } from "../dist/drivers/postgres.js";

it("a transaction fails with its own error if the library never rolls it back", async (test) => {
  test.mock.timers.enable({ apis: ["setTimeout"] });
  const sql = { begin: (_, callback) => callback({}).catch(() => new Promise(() => {})) };
  const [error, outcomes] = [new Error("the handler ended its transaction"), []];
  driver.transaction(sql, () => Promise.reject(error), {}).catch((each) => outcomes.push(each));
  await setImmediate();
  assert.deepEqual(outcomes, []);
  test.mock.timers.runAll();
  await setImmediate();
  assert.deepEqual(outcomes, [error]);
});

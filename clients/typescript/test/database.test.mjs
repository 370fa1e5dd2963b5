// One process runs all suites that need PostgreSQL, so Prisma and the schema load only once.
import "./enqueue.mjs";
import "./transactions.mjs";
import "./inbox.mjs";
import "./consumer.mjs";
import "./listener.mjs";
import "./surroundings.mjs";
import pg from "pg";
import { testCalls } from "./calls.mjs";
import { testNested } from "./nested.mjs";
import { testQueue } from "./queue.mjs";
import { testScenarios } from "./scenarios.mjs";
import { testSlowHandlers } from "./slow-handlers.mjs";
import {
  defaultToSerializable,
  hasEffect,
  libraries,
  raise,
  rows,
  sessionsRunning,
  url,
} from "./support.mjs";
import { testTestOutbox } from "./test-outbox.mjs";
import { testTypeOrm } from "./typeorm.mjs";

testCalls("PostgreSQL", libraries, "do $$ begin perform outbox.set_payload_limit(2097152); end $$");
testQueue("PostgreSQL", libraries);
const sleep = "select pg_sleep(3601)";
testSlowHandlers("PostgreSQL", libraries, {
  sleep,
  sleepers: () => sessionsRunning(sleep),
  effects: async (id) => Number(await hasEffect(id)),
});

const second = { secs: 1, nanos: 0 };
const destination = {
  ...{ name: "d", patterns: [], broker: "", order: "key", on_dead: "skip", start: "end" },
  paused: false,
  retry: { initial: second, max: second, max_age: null, multiplier: 1, jitter: 0, max_attempts: 1 },
};
testTestOutbox("PostgreSQL", libraries, {
  async connect() {
    const client = new pg.Client(url);
    await client.connect();
    return client;
  },
  addDestination: `insert into outbox.destination (name, publisher, config)
                   values ('d', 'd', '${JSON.stringify(destination)}')`,
});
testNested("PostgreSQL", libraries, async (name) => Number(await hasEffect(name)));
testTypeOrm("PostgreSQL", libraries.TypeORM);
testScenarios("PostgreSQL", {
  url,
  rows,
  level: (read) => read("select current_setting('transaction_isolation') as value"),
  byDefault: "serializable",
  setDefault: defaultToSerializable,
  settings: "select string_agg(setting, ',') as value from pg_settings where name not like '%.%'",
  conflict: raise("40001"),
});

// One process runs all suites that need PostgreSQL, so Prisma and the schema load only once.
import "./enqueue.mjs";
import "./transactions.mjs";
import "./inbox.mjs";
import "./consumer.mjs";
import { testCalls } from "./calls.mjs";
import { libraries } from "./support.mjs";

testCalls("PostgreSQL", libraries, "do $$ begin perform outbox.set_payload_limit(2097152); end $$");

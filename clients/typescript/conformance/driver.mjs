// The consumer that the shared scenarios in clients/conformance run.
import { consume, PermanentError } from "commitsend";
import { database } from "commitsend/pg";
import pg from "pg";

const { DATABASE_URL, BROKER_URL, SOURCE, CONSUMER, ID_HEADER } = process.env;

const source = BROKER_URL.startsWith("kafka")
  ? (await import("commitsend/kafka")).kafka(BROKER_URL, {
      topics: [SOURCE],
      consumer: { sessionTimeout: 6000, heartbeatInterval: 500 },
    })
  : (await import("commitsend/rabbitmq")).rabbitmq(BROKER_URL, { queue: SOURCE });

async function handler({ id, topic, key, payload, attempt, tombstone, headers }, tx) {
  const { rows } = await tx.query(
    "select apply($1::uuid, $2::text, $3::bytea, $4::bytea, $5::int, $6::boolean, $7::text)",
    [id, topic, key, payload, attempt, tombstone, headers.x?.replaceAll("\0", "") ?? null],
  );
  const verdict = rows[0].apply;
  if (verdict === "fail") throw new Error("the scenario asked for a failure");
  if (verdict === "permanent") throw new PermanentError("the scenario asked for a dead letter");
  if (verdict === "swallow") await tx.query("select 1/0").catch(() => undefined);
}

const stop = new AbortController();
process.once("SIGTERM", () => stop.abort());
const pool = new pg.Pool({ connectionString: DATABASE_URL });
await consume({
  name: CONSUMER,
  database: database(pool),
  source,
  handler,
  signal: stop.signal,
  workers: 4,
  maxAttempts: 3,
  initialBackoffMs: 50,
  progressIntervalMs: 200,
  idHeader: ID_HEADER || undefined,
});
await pool.end();

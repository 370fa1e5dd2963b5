// The consumer that the shared scenarios in clients/conformance run.
import { existsSync, writeSync } from "node:fs";
import { clearInterval, setInterval } from "node:timers";
import { setTimeout } from "node:timers/promises";
import { metrics } from "@opentelemetry/api";
import {
  consume,
  handlers,
  PermanentError,
  RetryAfterError,
  signalOf,
  UnavailableError,
} from "commitsend";

const { env } = process;
const print = (line) => writeSync(1, `${line}\n`);
const optional = (text) => (text ? Number(text) : undefined);

const counters = new Map();
metrics.setGlobalMeterProvider({
  getMeter: () => ({
    createCounter: (name) => ({ add: (n) => counters.set(name, (counters.get(name) ?? 0) + n) }),
    createHistogram: () => ({ record() {} }),
  }),
});

async function postgres() {
  const { default: pg } = await import("pg");
  const { database, enqueue } = await import("commitsend/pg");
  const pool = new pg.Pool({ connectionString: env.DATABASE_URL, max: optional(env.POOL_SIZE) });
  const text =
    "select apply($1::uuid, $2::text, $3::bytea, $4::bytea, $5::int, $6::boolean, $7::text)";
  return {
    pool,
    second: new pg.Pool({ connectionString: env.DATABASE_URL, max: 2 }).on("error", () => {}),
    database: database(pool),
    enqueue,
    listen: env.LISTEN?.includes("://")
      ? database(new pg.Pool({ connectionString: env.LISTEN }))
      : env.LISTEN !== "false",
    apply: async (tx, values) => (await tx.query(text, values)).rows[0].apply,
    mistake: (tx) => tx.query("select $1::int", [1, 2]),
  };
}

async function mysql() {
  const { createPool } = await import("mysql2/promise");
  const { database, enqueue } = await import("commitsend/mysql2");
  const pool = createPool(env.DATABASE_URL);
  const text = "select apply(?, ?, ?, ?, ?, ?, ?) as result";
  return {
    pool,
    second: createPool({ uri: env.DATABASE_URL, connectionLimit: 2 }),
    database: database(pool),
    enqueue,
    apply: async (tx, values) => String((await tx.query(text, values))[0][0].result),
    mistake: (tx) => tx.execute("select ?", [1, 2]),
  };
}

const { pool, second, database, enqueue, listen, apply, mistake } =
  await (env.DATABASE_URL.startsWith("mysql") ? mysql() : postgres());

const source = !env.BROKER_URL.startsWith("amqp")
  ? (await import("commitsend/kafka")).kafka(env.BROKER_URL, {
      topics: env.SOURCE.split(","),
      start: env.START || undefined,
      consumer: { sessionTimeout: 6000, heartbeatInterval: 500 },
    })
  : (await import("commitsend/rabbitmq")).rabbitmq(env.BROKER_URL, { queue: env.SOURCE });

function stepsOf(message) {
  try {
    return message.json() ?? {};
  } catch {
    return {};
  }
}

/** Stands for a call to another service. */
async function wait(message) {
  const { sleep_ms: ms, wait_for: file } = stepsOf(message);
  const sleep = (delay) => setTimeout(delay, undefined, { signal: signalOf(message) });
  print(`handler ${message.id}`);
  print(`type ${message.id} ${message.type}`);
  try {
    if (ms) await sleep(ms);
    while (file && !existsSync(file)) await sleep(20);
  } catch (error) {
    print(`cancelled ${message.id}`);
    throw error;
  } finally {
    print(`end ${message.id}`);
  }
}

async function write({ id, topic, key, payload, attempt, tombstone, headers }, tx) {
  const x = headers.x?.replaceAll("\0", "") ?? null;
  const result = await apply(tx, [id, topic, key, payload, attempt, tombstone, x]);
  const [, verb, statements] = /^(\S+) ?(.*)$/s.exec(result);
  if (verb === "retry-after") throw new RetryAfterError(Number(statements));
  if (verb === "unavailable") throw new UnavailableError("the scenario asked for an outage");
  if (verb === "fail-with") throw new Error(`${statements}\0`);
  if (statements) for (const statement of statements.split(";;")) await tx.query(statement);
  if (verb === "fail" || verb === "sql-fail") throw new Error("the scenario asked for a failure");
  if (verb === "permanent") throw new PermanentError("the scenario asked for a dead letter");
  if (verb === "swallow") await tx.query("select 1/0").catch(() => undefined);
  if (verb === "mistake") await mistake(tx);
  if (verb === "follow-up") {
    const options = { key: "follow-up", headers: { ...headers }, allowAutocommit: tx === second };
    await enqueue(tx, "follow-up", { follows: true }, options);
  }
  if (verb === "hang") await setTimeout(3_600_000, undefined, { ref: false });
  if (verb === "crash") process.kill(process.pid, "SIGKILL");
}

const table = handlers();
for (const type of env.TYPES?.match(/[^,]+/g) ?? [])
  table.on(type, (_, __, message) => wait(message));
const begin = env.TYPES ? table : wait;

async function handle(messages, given) {
  for (const message of messages) {
    await begin(message);
    if (env.TRANSACTION !== "closing") await write(message, env.TRANSACTION ? second : given);
  }
  if (env.TRANSACTION !== "closing") return;
  await given.transaction(async (tx) => {
    for (const message of messages) await write(message, tx);
  });
}

const handler = (message, given) => handle([message], given);

function batchHandler(messages, given) {
  print(`batch ${messages.length}`);
  return handle(messages, given);
}

const stop = new AbortController();
process.once("SIGTERM", () => stop.abort());
const consumer = consume({
  name: env.CONSUMER,
  database,
  source,
  listen,
  ...(env.BATCH_SIZE ? { batchHandler, batchSize: Number(env.BATCH_SIZE) } : { handler }),
  signal: stop.signal,
  transactional: !env.TRANSACTION,
  connections: optional(env.CONNECTIONS),
  shutdownTimeoutMs: optional(env.SHUTDOWN_TIMEOUT_MS),
  onUnknownType: env.ON_UNKNOWN_TYPE || undefined,
  workers: Number(env.WORKERS),
  maxAttempts: Number(env.MAX_ATTEMPTS),
  maxPending: Number(env.MAX_PENDING),
  onDead: env.ON_DEAD,
  initialBackoffMs: Number(env.BACKOFF_MS),
  maxBackoffMs: Number(env.BACKOFF_MS),
  handlerTimeoutMs: Number(env.HANDLER_TIMEOUT_MS),
  reportIntervalMs: 200,
  idHeader: env.ID_HEADER || undefined,
  instance: env.INSTANCE || undefined,
  onDeadLetter: ({ message, attempts }) => print(`dead ${message.id} ${attempts}`),
});

let shown;
const watching = setInterval(() => {
  const { state } = consumer.health();
  if (state !== shown) print(`health ${(shown = state)}`);
}, 50);
await consumer;
clearInterval(watching);
for (const [name, value] of counters) print(`metric ${name} ${value}`);
await Promise.all([pool.end(), second.end()]);

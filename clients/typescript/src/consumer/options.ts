import { hostname } from "node:os";
import { checkInteger, checkName, checkText, rejectUnknown } from "../checks";
import { type Database, schemaOf, type SchemaOption } from "../database";
import type { Message } from "./message";
import type { Source } from "./source";
import { MAX_DELAY_MS } from "./waiting";

/** `console`, pino, winston and NestJS loggers all fit. */
export interface Logger {
  warn(message: string): void;
  error(message: string): void;
}

export interface ConsumerOptions<Tx> extends SchemaOption {
  /** Identifies the consumer in the inbox. Also the Kafka consumer group. 1 to 63 bytes. */
  name: string;
  database: Database<Tx>;
  source: Source;
  /** Applies one message. Only what it writes through `tx` takes effect exactly once. */
  handler: (message: Message, tx: Tx) => unknown;
  /** Starts a graceful shutdown when it aborts. */
  signal?: AbortSignal | undefined;
  /** How many handlers run at once. Each uses one connection. Default: 4. */
  workers?: number | undefined;
  /** Attempts before a message is dead-lettered. Default: 12. */
  maxAttempts?: number | undefined;
  /** The delay before the first retry. It doubles with each attempt. Default: 1,000. */
  initialBackoffMs?: number | undefined;
  /** The longest delay between attempts. Default: 300,000. */
  maxBackoffMs?: number | undefined;
  /** How long a shutdown waits for running handlers. Default: 10,000. */
  shutdownTimeoutMs?: number | undefined;
  /** The time between progress reports. Default: 10,000. */
  progressIntervalMs?: number | undefined;
  /** This process's name in progress reports. Default: the host name. */
  instance?: string | undefined;
  /** Inbox entries older than this are pruned every hour. Default: they are kept. */
  inboxRetentionMs?: number | undefined;
  /** A header that contains the message's UUID, such as `id` in Debezium's format. */
  idHeader?: string | undefined;
  /** Receives retries, dead letters and outages. Default: `console`. */
  logger?: Logger | undefined;
}

type WithoutDefault = "signal" | "schema" | "inboxRetentionMs" | "idHeader";

/** Validated options with their defaults. */
export type Settings<Tx> = Pick<ConsumerOptions<Tx>, WithoutDefault> & {
  [Name in Exclude<keyof ConsumerOptions<Tx>, WithoutDefault>]: NonNullable<
    ConsumerOptions<Tx>[Name]
  >;
};

export function settingsOf<Tx>({
  name,
  database,
  source,
  handler,
  signal,
  schema,
  workers = 4,
  maxAttempts = 12,
  initialBackoffMs = 1000,
  maxBackoffMs = 300_000,
  shutdownTimeoutMs = 10_000,
  progressIntervalMs = 10_000,
  instance = hostname().slice(0, 63),
  inboxRetentionMs,
  idHeader,
  logger = console,
  ...rest
}: ConsumerOptions<Tx>): Settings<Tx> {
  rejectUnknown(rest);
  schemaOf({ schema });
  checkName("name", name);
  if (typeof handler !== "function") throw new TypeError("handler must be a function");
  if (!hasMethods(database, "transaction", "query")) {
    throw new TypeError("database must be the result of database(), such as database(pool)");
  }
  if (!hasMethods(source, "read")) {
    throw new TypeError("source must be the result of kafka() or rabbitmq()");
  }
  if (inboxRetentionMs !== undefined) {
    checkInteger("inboxRetentionMs", inboxRetentionMs, 1, Number.MAX_SAFE_INTEGER);
  }
  const prefix = `consumer "${name}": `;
  return {
    name,
    database,
    source,
    handler,
    signal,
    schema,
    workers: checkInteger("workers", workers, 1, 10_000),
    maxAttempts: checkInteger("maxAttempts", maxAttempts, 1, 2 ** 31 - 1),
    initialBackoffMs: checkInteger("initialBackoffMs", initialBackoffMs, 1, MAX_DELAY_MS),
    maxBackoffMs: checkInteger("maxBackoffMs", maxBackoffMs, 1, MAX_DELAY_MS),
    shutdownTimeoutMs: checkInteger("shutdownTimeoutMs", shutdownTimeoutMs, 0, MAX_DELAY_MS),
    progressIntervalMs: checkInteger("progressIntervalMs", progressIntervalMs, 1, MAX_DELAY_MS),
    instance: checkName("instance", instance),
    inboxRetentionMs,
    idHeader: idHeader === undefined ? undefined : checkText("idHeader", idHeader),
    logger: {
      warn: (message) => logger.warn(prefix + message),
      error: (message) => logger.error(prefix + message),
    },
  };
}

function hasMethods(value: unknown, ...names: string[]): boolean {
  return names.every(
    (name) => typeof (value as Record<string, unknown> | undefined)?.[name] === "function",
  );
}

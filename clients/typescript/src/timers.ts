/** Sets and cancels named timers. */
import { checkText } from "./checks";
import { type Identifier, sql } from "./database";
import type { Write } from "./guard";
import * as mysql from "./mysql";
import { duration, encode, type EncodedMessage, instant, type MessageOptions } from "./outgoing";

const TIMES = ["delayMs", "deliverAfter", "expiresInMs", "expiresAt"] as const;

/** When a timer fires, and its message's options. Set exactly one of `at`, `afterMs` and `cron`. */
export interface TimerOptions extends Omit<MessageOptions, (typeof TIMES)[number]> {
  /** Fires once, at this time. A time in the past is due immediately. */
  at?: Date | undefined;
  /** Fires once, after this many milliseconds by the database's clock. */
  afterMs?: number | undefined;
  /** Fires at each occurrence: five fields, or a macro such as `@daily`. */
  cron?: string | undefined;
  /** The IANA time zone of `cron`. Default: `UTC`. */
  timeZone?: string | undefined;
  /** Replacements cannot defer the timer for longer than this after it was first set. */
  maxWaitMs?: number | undefined;
}

/** A timer as its statement reads it from JSON. */
export interface EncodedTimer extends EncodedMessage {
  name: string;
  fire_at: string | null;
  after_ms: number | null;
  cron: string | null;
  time_zone: string | null;
  max_wait_ms: number | null;
}

export function setTimer(
  schema: Identifier,
  name: string,
  { topic, payload }: { topic: string; payload: unknown },
  { at, afterMs, cron, timeZone, maxWaitMs, ...options }: TimerOptions,
): Write<string> {
  if ([at, afterMs, cron].filter((each) => each !== undefined).length !== 1) {
    throw new TypeError("a timer needs exactly one of at, afterMs and cron");
  }
  const time = TIMES.find((option) => (options as MessageOptions)[option] !== undefined);
  if (time) throw new TypeError(`a timer's message cannot have ${time}`);
  const timer: EncodedTimer = {
    ...encode({ ...options, topic, payload }),
    name: checkText("name", name),
    fire_at: instant("at", at),
    after_ms: duration("afterMs", afterMs),
    cron: cron === undefined ? null : checkText("cron", cron),
    time_zone: timeZone === undefined ? null : checkText("timeZone", timeZone),
    max_wait_ms: duration("maxWaitMs", maxWaitMs),
  };
  return {
    onFake: (fake) => fake.setTimer(timer),
    onMySql(write) {
      const row = mysql.toRow(timer, 0);
      const call = mysql.procedure(
        "set_timer",
        timer.name,
        row.topic,
        Buffer.from(row.payload_base64, "base64"),
        row.content_type,
        timer.fire_at,
        mysql.seconds(timer.after_ms),
        timer.cron,
        timer.time_zone,
        mysql.seconds(timer.max_wait_ms),
        row.key,
        row.headers && JSON.stringify(row.headers),
        mysql.uuidBytes(row.id),
      );
      return mysql.text(write, call);
    },
    onPostgres: (write) =>
      write(
        (transaction) => sql`
          select case when coalesce(pg_current_xact_id_if_assigned()::text, '') like ${transaction}
            then ${schema}.set_timer_bytes(
              name, topic, decode(payload, 'base64'), content_type, fire_at,
              after_ms * interval '1 millisecond', cron, time_zone,
              max_wait_ms * interval '1 millisecond', key, headers, id)::text end as value,
            pg_current_xact_id()::text as xid
          from json_to_record(${JSON.stringify(timer)}::json) as t(
            name text, topic text, payload text, content_type text, fire_at timestamptz,
            after_ms float8, cron text, time_zone text, max_wait_ms float8, key text, headers jsonb,
            id uuid)`,
      ),
  };
}

export function cancelTimer(schema: Identifier, name: string): Write<boolean> {
  checkText("name", name);
  return {
    onFake: (fake) => fake.cancelTimer(name),
    onMySql: async (write) =>
      (await mysql.number(write, mysql.procedure("cancel_timer", name))) === 1,
    onPostgres: async (write) =>
      (await write(
        (transaction) => sql`
          select case when coalesce(pg_current_xact_id_if_assigned()::text, '') like ${transaction}
            then ${schema}.cancel_timer(${name})::text end as value,
            pg_current_xact_id()::text as xid`,
      )) === "true",
  };
}

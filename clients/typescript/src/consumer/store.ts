/** The calls of the inbox's functions, which consumer/README.md describes. */
import { randomUUID } from "node:crypto";
import { storable } from "../checks";
import { plain, type Query, schemaOf, sql, type Statement, withHint } from "../database";
import { discardConnection } from "../errors";
import * as mysql from "../mysql";
import { shortcuts, unchecked } from "../transaction";
import type { Failure, Job } from "./job";
import type { Settings } from "./options";
import { emptyEnvelope, packEnvelope, unpackEnvelope } from "./stored";

const PRUNE_ROWS = 10_000;
/** MySQL adds a prefix, and cuts at 4,096 bytes even inside a character. */
const MAX_ERROR_BYTES = 3900;
const JOB_COLUMNS = `reference, attempts::text, alone::integer::text, "partition"::text,
  "offset"::text, encode(key, 'base64') as key, encode(payload, 'base64') as payload,
  encode(envelope, 'base64') as envelope`;

/** A PostgreSQL type and a value. */
type Argument = [type: string, value: string | Buffer | number | boolean | bigint | null];

export type HeartbeatEvent = "start" | "alive" | "progress" | "stop";

export interface Progress {
  waitsSince: Date | undefined;
  waiting: number | undefined;
}

export interface Deferred {
  outcome: "waiting" | "dead" | "done" | "full";
  attempts: number;
  error: string;
}

export class Store<Tx> {
  readonly isMySql: boolean;
  /** If false, `inbox_due` and `inbox_defer` stand in for `inbox_fetch` and `inbox_requeue`. */
  hasQueue = true;
  private readonly run = randomUUID().replaceAll("-", "");
  private readonly schema: string;

  constructor(private readonly settings: Settings<Tx>) {
    this.isMySql = settings.database.dialect === "mysql";
    this.schema = schemaOf(settings).quoted;
  }

  /** Fails unless a message could be applied now. Returns a warning to log, or an empty string. */
  async check(): Promise<string> {
    return firstText(await this.once(this.call("inbox_check", [])));
  }

  /** Returns the IDs of records that have none of their own. */
  identify(jobs: Job[]): Promise<string[]> {
    return this.transaction(async (query) => {
      const ids = [];
      for (const { message, positionTime = 0 } of jobs) {
        const rows = await query(
          this.call("inbox_identify", [
            ["uuid", message.id],
            ["bigint", positionTime],
          ]),
        );
        ids.push(mysql.uuidText(firstText(rows).replaceAll("-", "")));
      }
      return ids;
    });
  }

  async start(jobs: Job[], alone: boolean): Promise<void> {
    await this.once(
      this.call("inbox_start", [
        ["text", references(jobs)],
        ["uuid", this.run],
        ["boolean", alone],
      ]),
    );
  }

  claim(jobs: Job[], started: boolean): Statement {
    return this.call("inbox_claim", [
      ["text", references(jobs)],
      ["integer", jobs[0]?.attempts ?? null],
      ["boolean", started],
      ["bigint", this.settings.handlerTimeoutMs],
    ]);
  }

  /** On PostgreSQL, the handler may have set a role that cannot call `inbox_verify`. */
  verify(ticket: string): Statement {
    if (this.isMySql) return mysql.procedure("inbox_verify", ticket);
    return sql`select (case pg_catalog.pg_current_xact_id_if_assigned()::text when ${ticket}
      then '1' else 'the handler ended its transaction' end)::int as value`;
  }

  /** Cancels the running statement of an attempt, from another connection. */
  async cancel(ticket: string, connectionId: number): Promise<void> {
    await this.once(
      this.isMySql
        ? plain(`kill query ${connectionId}`)
        : sql`select pg_cancel_backend(pid)::text from pg_stat_activity
              where backend_xid = ${ticket}::xid8::xid`,
    );
  }

  async requeue(job: Job, failure: Failure | undefined, retryMs: number | null): Promise<Deferred> {
    const { message } = job;
    const pairs = Object.entries(message.headers).map((header) => header.map(storable));
    const statement = this.call(
      this.hasQueue ? "inbox_requeue" : "inbox_defer",
      [
        ["text", job.reference],
        ["text", storable(message.topic)],
        ["integer", job.partition],
        ["bigint", BigInt(job.offset)],
        ["bytea", message.key],
        ["bytea", message.payload],
        ["text", message.contentType && storable(message.contentType)],
        ["jsonb", JSON.stringify(Object.fromEntries(pairs))],
        ["bytea", packEnvelope(message)],
        ["bigint", message.time.getTime()],
        ["integer", job.attempts],
        ["text", failure ? errorText(failure.error) : null],
        ["bigint", retryMs],
        ["text", failure?.ticket ?? null],
        ["integer", this.settings.maxAttempts],
        this.hasQueue
          ? ["boolean", failure?.postponement === undefined]
          : ["integer", this.settings.maxPending],
        ["boolean", this.settings.onDead === "block_key"],
      ],
      "outcome, attempts::text, error",
    );
    const [outcome, attempts, error] = columns((await this.once(statement))[0]).map(text);
    return {
      outcome: outcome as Deferred["outcome"],
      attempts: Number(attempts),
      error: error ?? "",
    };
  }

  /** Renews the leases of the `held` lanes, releases the others, and leases further ones. */
  async fetch(held: string, maxRows: number): Promise<Job[]> {
    const { database, batchSize } = this.settings;
    const statement = this.call(
      "inbox_fetch",
      [
        ["uuid", this.run],
        ["text", held],
        ["integer", maxRows],
      ],
      JOB_COLUMNS,
    );
    const fetching = shortcuts(database).fetch?.(statement) ?? this.once(statement);
    const rows = await fetching.catch((error: unknown) => {
      throw withHint(error);
    });
    return rows.map((row) => this.jobOf(row, batchSize));
  }

  /** Returns the messages whose turn has come, on a schema without `inbox_fetch`. */
  async due(): Promise<Job[]> {
    const rows = await this.once(this.call("inbox_due", [], JOB_COLUMNS));
    return rows.map((row) => this.jobOf(row, 1));
  }

  /** Returns whether the process must be careful. */
  report(event: HeartbeatEvent, lost: number, progress?: Progress): Promise<boolean> {
    const instance: Argument = ["text", this.settings.instance];
    return this.transaction(async (query) => {
      if (progress) {
        const noRate: Argument = ["float8", null];
        const since = progress.waitsSince?.toISOString() ?? null;
        await query(
          this.call("report_consumer", [
            ["timestamptz", since],
            ["bigint", progress.waiting ?? null],
            instance,
            ...(this.isMySql ? [noRate, noRate] : []),
          ]),
        );
      }
      const rows = await query(
        this.call("inbox_heartbeat", [instance, ["text", event], ["bigint", lost]]),
      );
      return ["true", "1"].includes(firstText(rows));
    });
  }

  /** Prunes one batch of inbox entries. Returns whether more may be left. */
  prune(ageMs: number): Promise<boolean> {
    return this.transaction(async (query) => {
      // MySQL's procedure runs its own transaction, and fails inside another.
      if (this.isMySql) await query(plain("commit"));
      const age: Argument = this.isMySql ? ["float8", ageMs / 1000] : ["interval", `${ageMs} ms`];
      const rows = await query(this.call("prune_inbox", [age, ["integer", PRUNE_ROWS]]));
      return Number(firstText(rows)) >= PRUNE_ROWS;
    });
  }

  private jobOf(row: unknown, batchSize: number): Job {
    const [name, failures, isolated, partition, offset, key, payload, stored] = columns(row);
    const [reference, attempts, alone] = [
      text(name),
      Number(text(failures)),
      text(isolated) === "1",
    ];
    const envelope = unpackEnvelope(this.bytes(stored));
    const job: Job = {
      message: {
        id: mysql.uuidText(reference.slice(0, 32)),
        key: key === null ? null : this.bytes(key),
        payload: this.bytes(payload),
        ...(envelope ?? emptyEnvelope()),
      },
      reference,
      partition: Number(text(partition)),
      offset: text(offset),
      delivery: undefined,
      attempts,
      alone,
      positionTime: undefined,
      limit: attempts === 0 && !alone ? batchSize : 1,
      pauses: 0,
      status: "open",
    };
    if (envelope === undefined) {
      const error = "the envelope of the deferred message cannot be read";
      job.deferral = { error, permanent: true, ticket: null };
    }
    return job;
  }

  private bytes(value: unknown): Buffer {
    return this.isMySql ? Buffer.from(value as Uint8Array) : Buffer.from(value as string, "base64");
  }

  /** Builds a call whose first argument is the consumer. `list` is PostgreSQL's select list. */
  private call(name: string, rest: Argument[], list?: string): Statement {
    const all: Argument[] = [["text", this.settings.name], ...rest];
    if (this.isMySql) {
      const values = all.map(([, value]) => (typeof value === "boolean" ? Number(value) : value));
      return mysql.procedure(name, ...values);
    }
    const places = all.map(([type]) =>
      type === "bytea" ? "decode(\0::text, 'base64')" : `\0::text::${type}`,
    );
    const called = `${this.schema}.${name}(${places.join(", ")})`;
    return {
      strings: (list ? `select ${list} from ${called}` : `select ${called}::text as value`).split(
        "\0",
      ),
      values: all.map(([, value]) =>
        Buffer.isBuffer(value) ? value.toString("base64") : (value?.toString() ?? null),
      ),
    };
  }

  private once(statement: Statement): Promise<unknown[]> {
    return this.transaction((query) => query(statement));
  }

  /** A connection on which one of these calls fails is not used again. */
  private async transaction<T>(work: (query: Query) => Promise<T>): Promise<T> {
    const { database } = this.settings;
    try {
      return await unchecked(database, (tx) =>
        work((statement) => database.query(tx, statement)).catch((error: unknown) => {
          throw discardConnection(error);
        }),
      );
    } catch (error) {
      throw withHint(error);
    }
  }
}

function references(jobs: Job[]): string {
  return jobs.map(({ reference }) => reference).join("");
}

/** Columns are read by position, because a library may rename them. */
function columns(row: unknown): unknown[] {
  if (row === undefined) throw new Error("the database library returned no row");
  return Object.values(row as object);
}

function errorText(error: string): string {
  const whole = storable(error);
  return whole.slice(0, new TextEncoder().encodeInto(whole, new Uint8Array(MAX_ERROR_BYTES)).read);
}

/** MySQL returns some text as bytes. */
function text(value: unknown): string {
  if (value instanceof Uint8Array) return Buffer.from(value).toString();
  return (value as string | number | bigint | null)?.toString() ?? "";
}

export function firstText(rows: unknown[]): string {
  return text(columns(rows[0])[0]);
}

/** The calls of the inbox's functions, which consumer/README.md describes. */
import { randomUUID } from "node:crypto";
import { storable } from "../checks";
import { plain, type Query, schemaOf, sql, type Statement, withHint } from "../database";
import { discardConnection, rootMessage, SetupError } from "../errors";
import * as mysql from "../mysql";
import type { Reserved } from "../reserved";
import { shortcuts, unchecked } from "../transaction";
import type { Failure, Job } from "./job";
import type { Settings } from "./options";
import { columns, firstText, JOB_COLUMNS, jobOf, text } from "./rows";
import { packEnvelope } from "./stored";
import { parseVerdicts, type Verdict } from "./verdict";

const PRUNE_ROWS = 10_000;
/** MySQL adds a prefix, and cuts at 4,096 bytes even inside a character. */
const MAX_ERROR_BYTES = 3900;
/** From this size on, MySQL's `inbox_claim_recorded` is the cheaper claim. It needs no record. */
const MYSQL_SET_BASED_JOBS = 4;

/** A PostgreSQL type and a value. */
type Argument = [type: string, value: string | Buffer | number | boolean | bigint | null];

export type HeartbeatEvent = "start" | "alive" | "progress" | "stopping" | "stop";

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
  /** Whether the schema has `inbox_fetch_lanes`, and the functions that came with it. */
  hasRuns = true;
  private readonly run = randomUUID().replaceAll("-", "");
  private readonly schema: string;
  /** For fetches and heartbeats, if the handlers depend on their leases. */
  private readonly reserved: Reserved | undefined;

  constructor(private readonly settings: Settings<Tx>) {
    this.isMySql = settings.database.dialect === "mysql";
    this.schema = schemaOf(settings).quoted;
    const own = shortcuts(settings.database);
    if (!settings.transactional && (own.poolUsage?.()?.size ?? 1) !== 1)
      this.reserved = own.reserved;
  }

  /** Fails unless a message could be applied now. Returns a warning to log, or an empty string. */
  check(): Promise<string> {
    return this.value("inbox_check", []);
  }

  /** Falls back to an older schema's functions. Rejects if the consumer cannot work with those. */
  async detectSchema(): Promise<void> {
    if (!this.hasRuns) return;
    const { source, transactional, logger } = this.settings;
    for (const name of ["inbox_fetch", "inbox_fetch_lanes"]) {
      const hasQueue = name !== "inbox_fetch";
      try {
        await this.fetchRows("", 0, hasQueue ? 1 : undefined);
      } catch (error) {
        if (!(error instanceof SetupError)) throw error;
        const explain = (effect: string): string =>
          `cannot call ${name}: ${rootMessage(error)}. ${effect}. ` +
          "Hint: run `outbox migrate`, and restart the consumer";
        if (!transactional || !(hasQueue || source)) {
          const who = transactional ? "consumer without a broker" : "handler without a transaction";
          throw new SetupError(explain(`A ${who} needs it`), { cause: error.cause });
        }
        Object.assign(this, { hasQueue, hasRuns: false });
        return logger.warn(explain("Failing messages and crashes can slow down the others"));
      }
    }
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

  /** Records an attempt. If it may not begin, this returns each job's suspect limit instead. */
  async record(jobs: Job[]): Promise<number[]> {
    const { suspectLimit, alone } = jobs[0] as Job;
    const attempt: Argument[] = [references(jobs), ["uuid", this.run]];
    if (!this.hasRuns) {
      await this.once(this.call("inbox_start", [...attempt, ["boolean", alone]]));
      return [];
    }
    attempt.push(["integer", suspectLimit], ["boolean", alone]);
    const limits = await this.value("inbox_record", attempt);
    return limits === "" ? [] : limits.split(",").map(Number);
  }

  claim(jobs: Job[], recorded: boolean): Statement {
    const timeout: Argument = ["bigint", this.settings.handlerTimeoutMs];
    const isLarge = this.isMySql && jobs.length >= MYSQL_SET_BASED_JOBS;
    return (recorded || isLarge) && this.hasRuns
      ? this.call("inbox_claim_recorded", [...claimed(jobs), timeout])
      : this.call("inbox_claim", [...claimed(jobs), ["boolean", recorded], timeout]);
  }

  /** Commits a claim by itself. */
  complete(jobs: Job[], recorded: boolean): Promise<Verdict[]> {
    return this.transaction(async (query) => {
      const [letters = ""] = firstText(await query(this.claim(jobs, recorded))).split(" ");
      return parseVerdicts(letters);
    });
  }

  /** Returns the verdicts that a claim would return now. */
  async peek(jobs: Job[], recorded: boolean): Promise<Verdict[]> {
    return parseVerdicts(await this.value("inbox_peek", [...claimed(jobs), ["boolean", recorded]]));
  }

  /** Returns for each of a broker's jobs whether its key is about to leave the queue. */
  async draining(jobs: Job[]): Promise<boolean[]> {
    const flags = this.hasRuns ? await this.value("inbox_draining", [references(jobs)]) : "";
    return jobs.map((_, n) => flags[n] === "1");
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

  /** Moves jobs that have not failed to the queue, in one transaction. */
  requeueAll(jobs: Job[]): Promise<Deferred[]> {
    return this.transaction(async (query) => {
      const results = [];
      for (const job of jobs) results.push(await this.requeue(job, undefined, null, query));
      return results;
    });
  }

  async requeue(
    job: Job,
    failure: Failure | undefined,
    retryMs: number | null,
    query: Query = (statement) => this.once(statement),
  ): Promise<Deferred> {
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
    const [outcome, attempts, error] = columns((await query(statement))[0]).map(text);
    return {
      outcome: outcome as Deferred["outcome"],
      attempts: Number(attempts),
      error: error ?? "",
    };
  }

  /** Renews the leases of the `held` lanes, releases the others, and leases further ones. */
  async fetch(held: string, maxRows: number, laneRows: number): Promise<Job[]> {
    const rows = await this.fetchRows(held, maxRows, this.hasRuns ? laneRows : undefined);
    return rows.map((row) => jobOf(row, this.settings.batchSize, this.isMySql));
  }

  /** Returns the messages whose turn has come, on a schema without `inbox_fetch`. */
  async due(): Promise<Job[]> {
    const rows = await this.once(this.call("inbox_due", [], JOB_COLUMNS));
    return rows.map((row) => jobOf(row, 1, this.isMySql));
  }

  /** Returns whether the process must be careful. */
  report(event: HeartbeatEvent, lost: number, progress?: Progress): Promise<boolean> {
    const instance: Argument = ["text", this.settings.instance];
    const work = async (query: Query): Promise<boolean> => {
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
      return ["true", "1"].includes(firstText(await query(this.heartbeat(instance, event, lost))));
    };
    return this.reserved?.transaction(this.isMySql, work) ?? this.transaction(work);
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

  private heartbeat(instance: Argument, event: HeartbeatEvent, lost: number): Statement {
    if (!this.hasRuns) {
      const known = event === "stopping" ? "alive" : event;
      return this.call("inbox_heartbeat", [instance, ["text", known], ["bigint", lost]]);
    }
    return this.call("inbox_run_heartbeat", [
      instance,
      ["uuid", this.run],
      ["text", event],
      ["bigint", lost],
      ["integer", this.settings.reportIntervalMs],
    ]);
  }

  private fetchRows(held: string, maxRows: number, laneRows?: number): Promise<unknown[]> {
    const values: Argument[] = [
      ["uuid", this.run],
      ["text", held],
      ["integer", maxRows],
    ];
    const statement = laneRows
      ? this.call("inbox_fetch_lanes", [...values, ["integer", laneRows]], JOB_COLUMNS)
      : this.call("inbox_fetch", values, JOB_COLUMNS);
    const { reserved } = this;
    const fetching =
      reserved?.transaction(this.isMySql, async (query) => {
        const rows = await query(statement);
        if (held !== "" || rows.length > 0) reserved.holders.add(this);
        else reserved.holders.delete(this);
        return rows;
      }) ??
      shortcuts(this.settings.database).fetch?.(statement) ??
      this.once(statement);
    return fetching.catch((error: unknown) => {
      reserved?.holders.delete(this);
      throw withHint(error);
    });
  }

  private async value(name: string, rest: Argument[]): Promise<string> {
    return firstText(await this.once(this.call(name, rest)));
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

function references(jobs: Job[]): Argument {
  return ["text", jobs.map(({ reference }) => reference).join("")];
}

function claimed(jobs: Job[]): Argument[] {
  return [references(jobs), ["integer", jobs[0]?.attempts ?? null]];
}

function errorText(error: string): string {
  const whole = storable(error);
  return whole.slice(0, new TextEncoder().encodeInto(whole, new Uint8Array(MAX_ERROR_BYTES)).read);
}

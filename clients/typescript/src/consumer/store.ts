/**
 * The calls of the inbox's functions, which consumer/README.md describes. Only this module knows
 * what an older schema lacks, and makes up for it.
 */
import { randomUUID } from "node:crypto";
import { storable, truncate } from "../checks";
import { plain, type Query, sql, type Statement, withHint } from "../database";
import { rootMessage, SetupError } from "../errors";
import * as mysql from "../mysql";
import type { Reserved } from "../reserved";
import { shortcuts } from "../transaction";
import { storedType } from "./activity";
import { type Argument, Calls } from "./calls";
import type { HeartbeatEvent } from "./heartbeat";
import { type Failure, type Job, laneOf } from "./job";
import type { Listener } from "./listener";
import type { Settings } from "./options";
import { columns, firstText, JOB_COLUMNS, jobOf, text } from "./rows";
import { packEnvelope } from "./stored";
import { parseVerdicts, type Verdict } from "./verdict";
import { backoff } from "./waiting";

const PRUNE_ROWS = 10_000;
/** MySQL adds a prefix, and cuts at 4,096 bytes even inside a character. */
const MAX_ERROR_BYTES = 3900;
/** From this size on, MySQL's `inbox_claim_recorded` is the cheaper claim. It needs no record. */
const MYSQL_SET_BASED_JOBS = 4;
const MAX_MOVED = 64;

export interface Deferred {
  outcome: "waiting" | "dead" | "done" | "full";
  attempts: number;
  error: string;
}

export class Store<Tx> extends Calls<Tx> {
  /** If false, `inbox_due` and `inbox_defer` stand in for `inbox_fetch` and `inbox_requeue`. */
  private hasQueue = true;
  /** Whether the schema has `inbox_fetch_lanes`, and the functions that came with it. */
  private hasRuns = true;
  readonly run = randomUUID().replaceAll("-", "");
  /** For fetches and heartbeats, if the handlers depend on their leases. */
  readonly reserved: Reserved | undefined;

  constructor(settings: Settings<Tx>) {
    super(settings);
    const own = shortcuts(settings.database);
    if (!settings.transactional && (own.poolUsage?.()?.size ?? 1) !== 1)
      this.reserved = own.reserved;
  }

  /** Returns the listener, if a relay can notify it. */
  get listener(): Listener | undefined {
    return this.hasRuns ? this.settings.listener : undefined;
  }

  /** The most jobs for one call of `requeueAll`, which locks their lane meanwhile. */
  get maxMoved(): number {
    return this.hasQueue ? MAX_MOVED : 1;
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

  /** Sends a notification whose payload is the name of its channel. */
  async notify(channel: string): Promise<void> {
    await this.once(sql`select pg_notify(${channel}, ${channel})::text`);
  }

  /** Returns whether a process of this consumer crashed lately. */
  async heartbeat(query: Query, event: HeartbeatEvent, lost: number): Promise<boolean> {
    const instance: Argument = ["text", this.settings.instance];
    const statement = this.hasRuns
      ? this.call("inbox_run_heartbeat", [
          instance,
          ["uuid", this.run],
          ["text", event],
          ["bigint", lost],
          ["integer", this.settings.reportIntervalMs],
        ])
      : this.call("inbox_heartbeat", [
          instance,
          ["text", event === "stopping" ? "alive" : event],
          ["bigint", lost],
        ]);
    return ["true", "1"].includes(firstText(await query(statement)));
  }

  /** Stores this process's report, and returns the response. */
  async report(query: Query, report: string): Promise<object> {
    if (!this.hasRuns) return {};
    const values: Argument[] = [
      ["uuid", this.run],
      ["text", report],
    ];
    return JSON.parse(firstText(await query(this.call("inbox_run_report", values)))) as object;
  }

  /** Gives a job its deferral. `inbox_defer` would use an attempt, so there it waits in memory. */
  postpone(job: Job, failure: Failure): void {
    const { postponement } = failure;
    if (this.hasQueue) {
      job.deferral = failure;
    } else {
      job.postponedInMemory = true;
      job.pauseMs = postponement === "outage" ? backoff(++job.pauses, 1000, 30_000) : postponement;
    }
  }

  /**
   * Returns the deferral for an outdated job whose handler may have committed by itself. That
   * removes the row. If the row is still there, no attempt is used.
   */
  recheckOf({ suspectedCommit, delivery }: Job): Failure | undefined {
    if (!suspectedCommit || delivery || !this.hasQueue) return undefined;
    return { ...suspectedCommit, postponement: 0 };
  }

  /** Lets a key's later jobs follow this one into the queue, unless that has a limit. */
  moveLane(head: Job): void {
    if (this.hasQueue) head.movesLane = true;
  }

  /** Returns null if no attempt follows, or if the database chooses the delay. */
  retryDelay(job: Job, { permanent, postponement }: Failure): number | null {
    if (permanent) return null;
    if (postponement !== undefined && this.hasQueue) {
      return postponement === "outage" ? null : postponement;
    }
    const { initialBackoffMs, maxBackoffMs } = this.settings;
    return Math.ceil(backoff((job.attempts ?? 0) + 1, initialBackoffMs, maxBackoffMs));
  }

  /** Moves jobs that have not failed to the queue, in one transaction. */
  requeueAll(jobs: Job[]): Promise<Deferred[]> {
    return this.transaction(async (query) => {
      const results = [];
      for (const job of jobs) results.push(await this.requeue(job, undefined, null, query));
      return results;
    });
  }

  /** Like `requeue`, and also stores the event type and the trace, if it can. */
  async requeueFailed(job: Job, failure: Failure, retryMs: number | null): Promise<Deferred> {
    const record = this.call("inbox_record_failure", [
      ["uuid", job.reference.slice(0, 32)],
      ["text", storedType(job)],
      ["text", failure.trace ?? null],
    ]);
    let isRecording = false as boolean;
    try {
      return await this.transaction(async (query) => {
        const result = await this.requeue(job, failure, retryMs, query);
        isRecording = this.hasRuns && result.outcome !== "done";
        if (isRecording) await query(record);
        isRecording = false;
        return result;
      });
    } catch (error) {
      if (!isRecording) throw error;
      this.settings.logger.warnThrottled(
        "trace",
        `cannot store a stack trace: ${rootMessage(error)}`,
      );
      return await this.requeue(job, failure, retryMs);
    }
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
        ["text", failure ? truncate(failure.error, MAX_ERROR_BYTES) : null],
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
    if (!this.hasQueue) return maxRows > 0 ? await this.due(held) : [];
    const rows = await this.fetchRows(held, maxRows, this.hasRuns ? laneRows : undefined);
    return rows.map((row) => jobOf(row, this.settings.batchSize, this.isMySql));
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

  /** `inbox_due` has no leases, and so returns the messages of the held lanes again. */
  private async due(held: string): Promise<Job[]> {
    const lanes = new Set(held.match(/.{32}/g));
    const rows = await this.once(this.call("inbox_due", [], JOB_COLUMNS));
    return rows.map((row) => jobOf(row, 1, this.isMySql)).filter((job) => !lanes.has(laneOf(job)));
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
}

function references(jobs: Job[]): Argument {
  return ["text", jobs.map(({ reference }) => reference).join("")];
}

function claimed(jobs: Job[]): Argument[] {
  return [references(jobs), ["integer", jobs[0]?.attempts ?? null]];
}

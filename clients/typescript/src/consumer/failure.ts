/** Decides what the error of an attempt means for its messages. */
import {
  describe,
  isConflict,
  PermanentError,
  RetryAfterError,
  UnavailableError,
  UnknownTypeError,
} from "../errors";
import { storedType } from "./activity";
import type { Failure, Job } from "./job";
import type { Settings } from "./options";
import { backoff } from "./waiting";

const DAY_MS = 86_400_000;
/** A longer delay is probably a timestamp. */
const MAX_RETRY_AFTER_MS = 365 * DAY_MS;
/** For this long, a message of an unknown type waits for a deploy without using attempts. */
const DEPLOY_MS = 900_000;
const MIN_UNKNOWN_TYPE_DELAY_MS = 1000;
const MAX_UNKNOWN_TYPE_DELAY_MS = 30_000;

/** What went wrong after a handler was called. */
export interface Fault {
  readonly error: unknown;
  /** The transaction's ticket. Null if there was none, or if its commit failed. */
  readonly ticket: string | null;
  /** Set if the transaction ended inside the handler: whether that then threw or returned. */
  readonly ended?: "threw" | "returned";
}

export function classify<Tx>(settings: Settings<Tx>, fault: Fault, jobs: Job[]): Failure {
  const { error, ticket } = fault;
  const isMySql = settings.database.dialect === "mysql";
  const failure = { error: textOf(fault, isMySql), permanent: false, ticket };
  // On MySQL, a deadlock ends the transaction too.
  if (fault.ended && !isMySql) return { ...failure, permanent: true, ended: true };
  if (error instanceof UnknownTypeError && settings.onUnknownType === "retry") {
    if (settings.warnsOfUnknownTypes && jobs.length === 1) explainWait(settings, jobs[0] as Job);
    return unknownType(settings, { ...failure, unknownType: true }, jobs);
  }
  if (error instanceof RetryAfterError) {
    return { ...failure, postponement: retryAfter(settings, error) };
  }
  if (error instanceof UnavailableError) {
    settings.logger.warnThrottled(
      "unavailable",
      `the handler reported that a service is unavailable: ${failure.error}. ` +
        "No retry attempt is used",
    );
    return { ...failure, postponement: "outage" };
  }
  if (error instanceof PermanentError) return { ...failure, permanent: true };
  return isConflict(error) ? conflict(settings, failure, jobs) : failure;
}

/** A serialization failure or a deadlock is not the message's fault, so it spares the last attempt. */
function conflict<Tx>(settings: Settings<Tx>, failure: Failure, jobs: Job[]): Failure {
  const { maxAttempts, initialBackoffMs, maxBackoffMs, logger } = settings;
  const { message, attempts } = jobs[0] as Job;
  if (jobs.length > 1 || (attempts ?? 0) + 1 < maxAttempts) return failure;
  logger.warnThrottled(
    "conflict",
    `message ${message.id} conflicted with another transaction, and is postponed: ${failure.error}`,
  );
  return {
    ...failure,
    postponement: Math.ceil(backoff(maxAttempts, initialBackoffMs, maxBackoffMs)),
  };
}

function textOf({ error, ended }: Fault, isMySql: boolean): string {
  if (!ended) return describe(error);
  const hint = isMySql
    ? "rethrow a deadlock error, and do not commit, roll back or run DDL"
    : "leave commit and rollback to the consumer";
  const reported = ended === "threw" ? `. It reported: ${describe(error)}` : "";
  return (
    "the handler ended its transaction, so part of its effect may be stored. " +
    `Hint: ${hint}${reported}`
  );
}

function explainWait<Tx>({ logger }: Settings<Tx>, job: Job): void {
  const type = storedType(job);
  logger.warnOnce(
    "unknown type",
    type,
    `event type "${type}" has no handler, so the key of each such message waits while it is ` +
      "retried. Hint: add a handler, ignore the type with .ignore(), or set onUnknownType to " +
      '"dead_letter" as in release 1.1.0, or to "retry"',
  );
}

/** Returns the size of the largest batch that the jobs of a failed batch may join. */
export function splitLimit(batch: number): number {
  return Math.floor(batch / 2);
}

/** A batch is split first, and an old message fails like any other. */
function unknownType<Tx>({ logger }: Settings<Tx>, failure: Failure, jobs: Job[]): Failure {
  const { id, time } = (jobs[0] as Job).message;
  const age = Date.now() - time.getTime();
  if (jobs.length > 1 || Math.abs(age) > DEPLOY_MS) return failure;
  logger.warnThrottled(
    "unknown type",
    `message ${id} waits for a process that knows its type, and uses no attempt: ${failure.error}`,
  );
  const delay = Math.min(Math.max(age / 4, MIN_UNKNOWN_TYPE_DELAY_MS), MAX_UNKNOWN_TYPE_DELAY_MS);
  return { ...failure, postponement: Math.ceil(delay) };
}

function retryAfter<Tx>({ logger, maxBackoffMs }: Settings<Tx>, error: RetryAfterError): number {
  const { delayMs, requestedMs } = error;
  const asked = `the handler asked for a retry after ${requestedMs} ms`;
  if (!Number.isFinite(requestedMs) || delayMs > MAX_RETRY_AFTER_MS) {
    logger.warnThrottled(
      "invalid delay",
      `${asked}, which is not a delay of at most 365 days. The message waits for maxBackoffMs, ` +
        `${maxBackoffMs} ms. Hint: pass a duration in milliseconds, not a timestamp`,
    );
    return maxBackoffMs;
  }
  if (delayMs > DAY_MS) logger.warnThrottled("long delay", `${asked}, so its key waits over a day`);
  return Math.ceil(delayMs);
}

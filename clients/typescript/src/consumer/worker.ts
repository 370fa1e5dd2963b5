/** Takes jobs one step towards their outcome. */
import { describe, SetupError } from "../errors";
import { Attempt, type Result } from "./attempt";
import { type Context, reason } from "./state";
import { referenceOf } from "./identity";
import type { Failure, Job } from "./job";
import { forAttempt } from "./message";
import type { DeadLetter, Settings } from "./options";
import { backoff, TIMED_OUT, within } from "./waiting";

/** Returns false if the jobs that are still open must wait for a backoff. @internal */
export async function advance<Tx>(context: Context<Tx>, jobs: Job[]): Promise<boolean> {
  try {
    const first = jobs[0] as Job;
    if (first.deferral === undefined && !(await attempt(context, jobs))) return false;
    for (const job of jobs) {
      if (job.deferral !== undefined && !(await defer(context, job))) return false;
    }
    return true;
  } catch (error) {
    if (error instanceof SetupError) throw error;
    if (await context.probe()) {
      context.settings.logger.warn(
        `cannot use the inbox: ${reason(error)}. No retry attempt is used`,
      );
    }
    return false;
  }
}

async function attempt<Tx>(context: Context<Tx>, jobs: Job[]): Promise<boolean> {
  const { settings, store } = context;
  const unchecked = jobs.filter(({ positionTime }) => positionTime !== undefined);
  if (unchecked.length > 0) await identify(context, unchecked);
  const { alone } = jobs[0] as Job;
  const started = alone || context.status.careful;
  if (started) await store.start(jobs, alone);
  const result = await new Attempt(settings, store, jobs, started).run();
  if (result.failure) return await afterFailure(context, jobs, result, result.failure);
  afterCommit(context, jobs, result.verdicts);
  return true;
}

async function identify<Tx>({ settings, store }: Context<Tx>, jobs: Job[]): Promise<void> {
  const ids = await store.identify(jobs);
  jobs.forEach((job, n) => {
    job.message = { ...job.message, id: ids[n] as string };
    job.reference = referenceOf(settings.name, job.message);
    job.positionTime = undefined;
  });
}

function afterCommit<Tx>(context: Context<Tx>, jobs: Job[], verdicts: string): void {
  const { settings, metrics, store } = context;
  let applied = 0;
  let oldest = Infinity;
  jobs.forEach((job, n) => {
    const verdict = verdicts[n];
    if (verdict === "a") {
      applied++;
      oldest = Math.min(oldest, job.message.time.getTime());
      finish(job, true);
    } else if (verdict === "s") {
      job.deferral = "without error";
    } else if (verdict === "d" && job.suspected) {
      job.deferral = job.suspected;
    } else if (verdict === "w" && job.suspected && !job.delivery && !store.olderSchema) {
      // A handler's own commit removes the row. If the row is still there, no attempt is used.
      job.deferral = { ...job.suspected, postponement: 0 };
    } else {
      if (job.delivery) metrics.count("duplicates");
      if (verdict === "f") {
        settings.logger.warn(
          `message ${job.message.id} was skipped, because it was dead-lettered before`,
        );
      }
      finish(job, verdict !== "w");
    }
  });
  if (applied === 0) return;
  metrics.count("applied", applied);
  metrics.lag(oldest);
}

async function afterFailure<Tx>(
  context: Context<Tx>,
  jobs: Job[],
  { verdicts, ended }: Result,
  failure: Failure,
): Promise<boolean> {
  const { logger } = context.settings;
  const handled = jobs.filter((_, n) => verdicts[n] === "a");
  if (failure.ticket !== null) for (const job of handled) job.suspected = failure;
  if (failure.postponement !== undefined) return postpone(context, handled, failure);
  if (!ended && !(await context.probe())) {
    for (const { message } of handled) {
      logger.warn(`message ${message.id} used no attempt, because the database is unavailable`);
    }
    return false;
  }
  if (ended || jobs.length === 1) {
    for (const job of handled) job.deferral = failure;
  } else {
    logger.warn(`a batch of ${jobs.length} messages failed and will be split: ${failure.error}`);
    for (const job of jobs) job.limit = Math.ceil(jobs.length / 2);
  }
  return true;
}

/** Returns false if the jobs must wait in memory, because the schema cannot postpone them. */
function postpone<Tx>(context: Context<Tx>, jobs: Job[], failure: Failure): boolean {
  const { postponement, error } = failure;
  if (postponement === "outage") context.logUnavailable(error);
  if (!context.store.olderSchema) {
    for (const job of jobs) job.deferral = failure;
    return true;
  }
  context.metrics.count("postponed", jobs.length);
  for (const job of jobs) {
    job.pauseMs = postponement === "outage" ? backoff(++job.setbacks, 1000, 30_000) : postponement;
  }
  return false;
}

/** Returns null if no attempt follows, or if the database chooses the delay. */
function retryDelay<Tx>(
  { settings, store }: Context<Tx>,
  job: Job,
  failure: Failure,
): number | null {
  const { permanent, postponement } = failure;
  if (permanent) return null;
  if (postponement !== undefined && !store.olderSchema) {
    return postponement === "outage" ? null : postponement;
  }
  const { initialBackoffMs, maxBackoffMs } = settings;
  return Math.ceil(backoff((job.attempts ?? 0) + 1, initialBackoffMs, maxBackoffMs));
}

async function defer<Tx>(context: Context<Tx>, job: Job): Promise<boolean> {
  const { settings, metrics } = context;
  const failure = typeof job.deferral === "object" ? job.deferral : undefined;
  const retryMs = failure ? retryDelay(context, job, failure) : null;
  const { outcome, attempts, error } = await context.store.requeue(job, failure, retryMs);
  if (outcome === "full") return false;
  finish(job, outcome !== "waiting");
  const failed = `message ${job.message.id} failed on attempt ${attempts}`;
  if (outcome === "dead") {
    settings.logger.error(`${failed} and was dead-lettered: ${error}`);
    metrics.count("dead");
    await notify(settings, { message: forAttempt(job.message, attempts), attempts, error });
  } else if (outcome === "done") {
    if (job.delivery) metrics.count("duplicates");
  } else if (failure) {
    const usedAttempt = failure.postponement === undefined;
    if (usedAttempt) settings.logger.warn(`${failed} and will be retried: ${error}`);
    metrics.count(usedAttempt ? "retries" : "postponed");
    if (retryMs !== null) context.pollAfter(retryMs);
  } else if (error !== "") {
    settings.logger.warn(`message ${job.message.id} will run alone: ${error}`);
  }
  return true;
}

async function notify<Tx>(settings: Settings<Tx>, letter: DeadLetter): Promise<void> {
  try {
    const calling = Promise.resolve(settings.onDeadLetter?.(letter));
    if ((await within(settings.handlerTimeoutMs, calling, false)) === TIMED_OUT)
      throw new Error("it timed out");
  } catch (error) {
    settings.logger.error(
      `onDeadLetter failed for message ${letter.message.id}: ${describe(error)}`,
    );
  }
}

function finish(job: Job, hasOutcome: boolean): void {
  job.state = hasOutcome || job.delivery ? "finished" : "skipped";
  job.delivery?.acknowledge();
}

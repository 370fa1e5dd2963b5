/** Takes jobs one step towards their outcome. */
import { describe, SetupError } from "../errors";
import { Attempt, type Result } from "./attempt";
import { referenceOf } from "./identity";
import type { Failure, Job } from "./job";
import { forAttempt } from "./message";
import type { DeadLetter, Settings } from "./options";
import { type State, reason } from "./state";
import { Verdict } from "./verdict";
import { backoff, TIMED_OUT, within } from "./waiting";

/** Returns false if the jobs that are still open must wait for a backoff. @internal */
export async function advance<Tx>(state: State<Tx>, jobs: Job[]): Promise<boolean> {
  try {
    const first = jobs[0] as Job;
    if (first.deferral === undefined && !(await attempt(state, jobs))) return false;
    for (const job of jobs) {
      if (job.deferral !== undefined && !(await defer(state, job))) return false;
    }
    return true;
  } catch (error) {
    if (error instanceof SetupError) throw error;
    if (await state.probe()) {
      state.settings.logger.warn(
        `cannot use the inbox: ${reason(error)}. No retry attempt is used`,
      );
    }
    return false;
  }
}

async function attempt<Tx>(state: State<Tx>, jobs: Job[]): Promise<boolean> {
  const { settings, store } = state;
  const unchecked = jobs.filter(({ positionTime }) => positionTime !== undefined);
  if (unchecked.length > 0) await identify(state, unchecked);
  const { alone } = jobs[0] as Job;
  const started = alone || state.status.careful;
  if (started) await store.start(jobs, alone);
  const result = await new Attempt(settings, store, jobs, started).run();
  if (result.failure) return await failed(state, jobs, result, result.failure);
  committed(state, jobs, result.verdicts);
  return true;
}

async function identify<Tx>({ settings, store }: State<Tx>, jobs: Job[]): Promise<void> {
  const ids = await store.identify(jobs);
  jobs.forEach((job, n) => {
    job.message = { ...job.message, id: ids[n] as string };
    job.reference = referenceOf(settings.name, job.message);
    job.positionTime = undefined;
  });
}

function committed<Tx>(state: State<Tx>, jobs: Job[], verdicts: Verdict[]): void {
  const { settings, metrics, store } = state;
  let applied = 0;
  let oldest = Infinity;
  jobs.forEach((job, n) => {
    const verdict = verdicts[n];
    if (verdict === Verdict.Apply) {
      applied++;
      oldest = Math.min(oldest, job.message.time.getTime());
      finish(job, true);
    } else if (verdict === Verdict.Defer) {
      job.deferral = "without error";
    } else if (verdict === Verdict.Duplicate && job.suspectedCommit) {
      job.deferral = job.suspectedCommit;
    } else if (
      verdict === Verdict.Waiting &&
      job.suspectedCommit &&
      !job.delivery &&
      store.hasQueue
    ) {
      // A handler's own commit removes the row. If the row is still there, no attempt is used.
      job.deferral = { ...job.suspectedCommit, postponement: 0 };
    } else {
      if (job.delivery) metrics.count("duplicates");
      if (verdict === Verdict.DeadLettered) {
        settings.logger.warn(
          `message ${job.message.id} was skipped, because it was dead-lettered before`,
        );
      }
      finish(job, verdict !== Verdict.Waiting);
    }
  });
  if (applied === 0) return;
  metrics.count("applied", applied);
  metrics.lag(oldest);
}

async function failed<Tx>(
  state: State<Tx>,
  jobs: Job[],
  { verdicts, ended }: Result,
  failure: Failure,
): Promise<boolean> {
  const { logger } = state.settings;
  const handled = jobs.filter((_, n) => verdicts[n] === Verdict.Apply);
  if (failure.ticket !== null) for (const job of handled) job.suspectedCommit = failure;
  if (failure.postponement !== undefined) return postpone(state, handled, failure);
  if (!ended && !(await state.probe())) {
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
function postpone<Tx>(state: State<Tx>, jobs: Job[], failure: Failure): boolean {
  const { postponement, error } = failure;
  if (postponement === "outage") state.logUnavailable(error);
  if (state.store.hasQueue) {
    for (const job of jobs) job.deferral = failure;
    return true;
  }
  state.metrics.count("postponed", jobs.length);
  for (const job of jobs) {
    job.pauseMs = postponement === "outage" ? backoff(++job.pauses, 1000, 30_000) : postponement;
  }
  return false;
}

/** Returns null if no attempt follows, or if the database chooses the delay. */
function retryDelay<Tx>({ settings, store }: State<Tx>, job: Job, failure: Failure): number | null {
  const { permanent, postponement } = failure;
  if (permanent) return null;
  if (postponement !== undefined && store.hasQueue) {
    return postponement === "outage" ? null : postponement;
  }
  const { initialBackoffMs, maxBackoffMs } = settings;
  return Math.ceil(backoff((job.attempts ?? 0) + 1, initialBackoffMs, maxBackoffMs));
}

async function defer<Tx>(state: State<Tx>, job: Job): Promise<boolean> {
  const { settings, metrics } = state;
  const failure = typeof job.deferral === "object" ? job.deferral : undefined;
  const retryMs = failure ? retryDelay(state, job, failure) : null;
  const { outcome, attempts, error } = await state.store.requeue(job, failure, retryMs);
  if (outcome === "full") return false;
  finish(job, outcome !== "waiting");
  const summary = `message ${job.message.id} failed on attempt ${attempts}`;
  if (outcome === "dead") {
    settings.logger.error(`${summary} and was dead-lettered: ${error}`);
    metrics.count("dead");
    await reportDeadLetter(settings, {
      message: forAttempt(job.message, attempts),
      attempts,
      error,
    });
  } else if (outcome === "done") {
    if (job.delivery) metrics.count("duplicates");
  } else if (failure) {
    const usedAttempt = failure.postponement === undefined;
    if (usedAttempt) settings.logger.warn(`${summary} and will be retried: ${error}`);
    metrics.count(usedAttempt ? "retries" : "postponed");
    if (retryMs !== null) state.pollAfter(retryMs);
  } else if (error !== "") {
    settings.logger.warn(`message ${job.message.id} will run alone: ${error}`);
  }
  return true;
}

async function reportDeadLetter<Tx>(settings: Settings<Tx>, letter: DeadLetter): Promise<void> {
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
  job.status = hasOutcome || job.delivery ? "finished" : "skipped";
  job.delivery?.acknowledge();
}

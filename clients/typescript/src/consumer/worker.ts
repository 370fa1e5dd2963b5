/** Takes jobs one step towards their outcome. */
import { SetupError } from "../errors";
import { attemptInTransaction, type Batch } from "./attempt";
import type { Cancellation } from "./cancellation";
import { deferAll, waitForDrainingKeys } from "./deferral";
import { classify, type Fault, splitLimit } from "./failure";
import { referenceOf } from "./identity";
import { type Failure, finish, hasDeferral, isRevoked, type Job } from "./job";
import type { State } from "./state";
import { traceOf } from "./trace";
import { advances, Verdict } from "./verdict";
import { attemptWithoutTransaction } from "./without-transaction";

/** Returns false if the jobs that are still open must wait for a backoff. @internal */
export async function advance<Tx>(
  state: State<Tx>,
  jobs: Job[],
  cancellation: Cancellation,
): Promise<boolean> {
  const first = jobs[0] as Job;
  if (isRevoked(first)) return true;
  const recorded = first.alone || first.suspectLimit > 0 || state.status.careful;
  const batch = { jobs, recorded, cancellation };
  try {
    const unchecked = jobs.filter(({ positionTime }) => positionTime !== undefined);
    if (unchecked.length > 0) await state.connections.use(() => identify(state, unchecked));
    if (!hasDeferral(first) && !(await attempt(state, batch))) return false;
    return !jobs.some(hasDeferral) || (await deferAll(state, jobs.filter(hasDeferral)));
  } catch (error) {
    if (error instanceof SetupError) throw error;
    if (!cancellation.excusesFailure) await state.inboxFailed(error);
    return false;
  }
}

async function attempt<Tx>(state: State<Tx>, batch: Batch): Promise<boolean> {
  const { jobs } = batch;
  if (batch.recorded && !(await record(state, jobs))) return true;
  const run = state.settings.transactional ? attemptInTransaction : attemptWithoutTransaction;
  const { activity } = state;
  const startedAt = performance.now();
  activity.running.set(jobs, startedAt);
  const result = await run(state, batch).finally(() => activity.running.delete(jobs));
  if (result === undefined) return false;
  const { verdicts, fault } = result;
  const ms = performance.now() - startedAt;
  const handled = jobs.filter((_, n) => verdicts[n] === Verdict.Apply);
  if (fault) return await failed(state, batch, handled, fault, ms);
  activity.count(handled, "applied", ms);
  committed(state, jobs, verdicts);
  if (verdicts.includes(Verdict.Defer)) await waitForDrainingKeys(state, jobs);
  return true;
}

/** Returns false if the jobs must be scheduled again, because some are suspected of a crash. */
async function record<Tx>(state: State<Tx>, jobs: Job[]): Promise<boolean> {
  const { transactional, logger } = state.settings;
  const limits = await (transactional ? state.store : state.completer).record(jobs);
  limits.forEach((limit, n) => ((jobs[n] as Job).suspectLimit = limit));
  for (const limit of new Set(limits.filter((limit) => limit > 0))) {
    logger.warnThrottled(
      `suspects ${limit}`,
      "a process ended while its handlers ran. To find the cause, " +
        `at most ${limit} of the suspected messages run at once`,
    );
  }
  return limits.length === 0;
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
    const verdict = verdicts[n] as Verdict;
    const recheck = verdict === Verdict.Waiting ? store.recheckOf(job) : undefined;
    if (verdict === Verdict.Apply) {
      applied++;
      oldest = Math.min(oldest, job.message.time.getTime());
      finish(job, advances(verdict));
    } else if (verdict === Verdict.Defer) {
      job.deferral = "without error";
    } else if (verdict === Verdict.Duplicate && job.suspectedCommit) {
      job.deferral = job.suspectedCommit;
    } else if (recheck) {
      job.deferral = recheck;
    } else {
      if (job.delivery) metrics.count("duplicates");
      if (verdict === Verdict.DeadLettered) {
        settings.logger.warn(
          `message ${job.message.id} was skipped, because it was dead-lettered before`,
        );
      }
      finish(job, advances(verdict));
    }
  });
  if (applied === 0) return;
  metrics.count("applied", applied);
  metrics.lag(oldest);
}

async function failed<Tx>(
  state: State<Tx>,
  { jobs, cancellation }: Batch,
  handled: Job[],
  fault: Fault,
  ms: number,
): Promise<boolean> {
  const { logger } = state.settings;
  // JavaScript cannot show where a handler waits. A timeout's stack would be the timer's.
  const trace = fault.error === cancellation.reason ? undefined : traceOf(fault.error);
  const failure = { ...classify(state.settings, fault, jobs), trace };
  const { ended } = failure;
  state.noticeRefusal(fault.error);
  if (failure.ticket !== null) for (const job of handled) job.suspectedCommit = failure;
  if (failure.postponement !== undefined) return postpone(state, handled, failure);
  if (cancellation.excusesFailure && !fault.ended) return false;
  if (!ended && !(await state.databaseWorks())) {
    for (const { message } of handled) {
      logger.warn(`message ${message.id} used no attempt, because the database is unavailable`);
    }
    return false;
  }
  if (ended || jobs.length === 1) {
    state.activity.count(handled, "failed", ms);
    for (const job of handled) job.deferral = failure;
  } else {
    const line = `a batch of ${jobs.length} messages failed and will be split: ${failure.error}`;
    if (!failure.unknownType) logger.warn(line);
    for (const job of jobs) Object.assign(job, { limit: splitLimit(jobs.length), split: true });
  }
  return true;
}

/** Returns false if the jobs must wait in memory. */
function postpone<Tx>({ store, metrics }: State<Tx>, jobs: Job[], failure: Failure): boolean {
  for (const job of jobs) store.postpone(job, failure);
  if (jobs.every(hasDeferral)) return true;
  metrics.count("postponed", jobs.length);
  return false;
}

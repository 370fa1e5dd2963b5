/** Moves the jobs that were not applied to the queue, or to the dead letters. */
import { describe } from "../errors";
import { storedType } from "./activity";
import { type Failure, finish, isRevoked, type Job, laneOf } from "./job";
import { forAttempt } from "./message";
import type { DeadLetter, Settings } from "./options";
import type { State } from "./state";
import type { Deferred } from "./store";
import { TIMED_OUT, within } from "./waiting";

/** How long a broker's job waits in memory for its key's queued messages. */
const MAX_DRAINING_MS = 5000;
const MIN_DRAINING_PAUSE_MS = 10;
const MAX_DRAINING_PAUSE_MS = 500;

/**
 * Withdraws the deferrals of a broker's jobs whose keys are about to leave the queue. A busy key
 * would otherwise never leave it.
 */
export async function waitForDrainingKeys<Tx>(state: State<Tx>, jobs: Job[]): Promise<void> {
  const lanes = byLane(jobs.filter((job) => job.delivery && job.deferral === "without error"));
  if (lanes.length === 0) return;
  const heads = lanes.map((lane) => lane[0] as Job);
  const draining = await state.connections.use(() => state.store.draining(heads));
  const now = performance.now();
  lanes.forEach((lane, n) => {
    const head = lane[0] as Job;
    const waited = now - (head.drainingSince ??= now);
    if (draining[n] && waited < MAX_DRAINING_MS) {
      for (const job of lane) job.deferral = undefined;
      head.pauseMs = Math.min(MIN_DRAINING_PAUSE_MS + waited, MAX_DRAINING_PAUSE_MS);
      state.fetchSoon();
    } else {
      state.store.moveLane(head);
    }
  });
}

/** Returns false if some jobs must stay in memory for now. */
export async function deferAll<Tx>(state: State<Tx>, jobs: Job[]): Promise<boolean> {
  const { store, connections } = state;
  // A transaction that locked several lanes could deadlock with another worker's.
  for (const lane of byLane(jobs)) {
    if (lane.every(({ deferral }) => deferral === "without error")) {
      while (lane[0] && !isRevoked(lane[0]) && !state.drained.aborted) {
        const moved = lane.splice(0, store.maxMoved);
        const results = await connections.use(() => store.requeueAll(moved));
        if (results.some(({ outcome }) => outcome === "full")) return false;
        for (const [n, job] of moved.entries()) await deferred(state, job, results[n] as Deferred);
      }
    } else {
      for (const job of lane) if (!(await defer(state, job))) return false;
    }
  }
  return true;
}

function byLane(jobs: Job[]): Job[][] {
  const lanes = new Map<string, Job[]>();
  for (const job of jobs) if (!lanes.get(laneOf(job))?.push(job)) lanes.set(laneOf(job), [job]);
  return [...lanes.values()];
}

async function defer<Tx>(state: State<Tx>, job: Job): Promise<boolean> {
  const failure = typeof job.deferral === "object" ? job.deferral : undefined;
  const retryMs = failure ? state.store.retryDelay(job, failure) : null;
  const result = await state.connections.use(() =>
    failure
      ? state.store.requeueFailed(job, failure, retryMs)
      : state.store.requeue(job, undefined, null),
  );
  if (result.outcome === "full") return false;
  await deferred(state, job, result, failure);
  // Another process should be the first to fetch a type that this one does not know.
  const isForOthers = failure?.unknownType && failure.postponement !== undefined;
  if (result.outcome === "waiting" && retryMs !== null && !isForOthers) state.pollAfter(retryMs);
  return true;
}

async function deferred<Tx>(
  { settings, metrics }: State<Tx>,
  job: Job,
  { outcome, attempts, error }: Deferred,
  failure?: Failure,
): Promise<void> {
  // After `done`, another process may have retried or blocked the message.
  finish(job, outcome === "dead" && settings.onDead === "skip");
  const { id } = job.message;
  const summary = (): string =>
    `event type "${storedType(job)}": message ${id} failed on attempt ${attempts}`;
  if (outcome === "dead") {
    settings.logger.error(`${summary()} and was dead-lettered: ${error}`);
    settings.logger.trace(id, failure?.trace);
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
    if (usedAttempt) {
      settings.logger.warn(`${summary()} and will be retried: ${error}`);
      settings.logger.trace(id, failure.trace);
    }
    metrics.count(usedAttempt ? "retries" : "postponed");
  } else if (error !== "") {
    settings.logger.warn(`message ${job.message.id} will run alone: ${error}`);
  }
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

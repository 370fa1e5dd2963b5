/** An attempt whose handler holds no connection. Its messages are claimed at its end. */
import { describe, SetupError } from "../errors";
import { Attempt, type Batch, messagesOf, type Result } from "./attempt";
import { OpenDelivery } from "./delivery";
import type { Job } from "./job";
import type { State } from "./state";
import { Verdict } from "./verdict";
import { outageBackoff, sleep } from "./waiting";

/** How long a closing transaction tries to begin. After that, the handler must run again. */
const BEGIN_TIMEOUT_MS = 30_000;

class SupersededError extends Error {
  constructor() {
    super(
      "the closing transaction did not run, because a message was applied elsewhere or must " +
        "wait. Hint: rethrow this error, which uses no attempt",
    );
  }
}

/** Returns `undefined` if the jobs must be tried again, without using an attempt. @internal */
export async function attemptWithoutTransaction<Tx>(
  state: State<Tx>,
  batch: Batch,
): Promise<Result | undefined> {
  const { jobs, recorded, cancellation } = batch;
  // A job that is new from the queue needs only its lease.
  const peeked =
    recorded || jobs.some(({ delivery, called }) => delivery ?? called)
      ? await state.completer.peek(jobs, recorded)
      : jobs.map(() => Verdict.Apply);
  if (cancellation.reason) return undefined;
  const claimed = { ...batch, jobs: jobs.filter((_, n) => peeked[n] === Verdict.Apply) };
  if (claimed.jobs.length === 0) return { verdicts: peeked };
  const result = await handle(state, claimed);
  if (result === undefined || claimed.jobs.length === jobs.length) return result;
  let next = 0;
  const verdicts = peeked.map((old) => (old === Verdict.Apply ? result.verdicts[next++] : old));
  return { ...result, verdicts: verdicts as Verdict[] };
}

async function handle<Tx>(state: State<Tx>, batch: Batch): Promise<Result | undefined> {
  const { batchHandler, handlerTimeoutMs, logger } = state.settings;
  const { jobs, cancellation } = batch;
  const verdicts = jobs.map(() => Verdict.Apply);
  const messages = messagesOf(batch, verdicts);
  for (const job of jobs) job.called = true;
  let closing = undefined as Promise<Result> | undefined;
  const delivery = new OpenDelivery<Tx>(cancellation, async (work) => {
    const { fault } = await (closing = close(state, batch, work));
    if (fault) throw fault.error;
  });
  const { committed, thrown } = await cancellation.limit(handlerTimeoutMs, () =>
    delivery.passTo((given) => batchHandler(messages, given)),
  );
  if (!thrown) return committed ? { verdicts } : await complete(state, batch);
  if (committed) {
    logger.warn(
      `message ${(jobs[0] as Job).message.id} is applied, but its handler failed after the closing ` +
        `transaction: ${describe(thrown.error)}`,
    );
    return { verdicts };
  }
  try {
    return { verdicts, fault: { ticket: null, ...(await closing)?.fault, ...thrown } };
  } catch (error) {
    if (error instanceof SupersededError) return undefined;
    throw error;
  }
}

/** Runs the closing transaction. Rejects if it failed before `work`. */
function close<Tx>(
  state: State<Tx>,
  batch: Batch,
  work: (tx: Tx) => Promise<void>,
): Promise<Result> {
  const choose = (verdicts: Verdict[]): typeof work => {
    if (verdicts.some((verdict) => verdict !== Verdict.Apply)) throw new SupersededError();
    return work;
  };
  return retrying(state, batch, BEGIN_TIMEOUT_MS, () =>
    state.connections.use(() => new Attempt(state, batch, choose).run()),
  );
}

async function complete<Tx>(state: State<Tx>, batch: Batch): Promise<Result> {
  const claim = (): Promise<Verdict[]> => state.completer.complete(batch.jobs, batch.recorded);
  return { verdicts: await retrying(state, batch, Infinity, claim) };
}

/** Repeats a claim, so that an outage does not repeat what the handler has done. */
async function retrying<Tx, T>(
  state: State<Tx>,
  { jobs, cancellation }: Batch,
  timeoutMs: number,
  claim: () => Promise<T>,
): Promise<T> {
  const deadline = performance.now() + timeoutMs;
  for (;;) {
    try {
      return await claim();
    } catch (error) {
      const isFinal = error instanceof SupersededError || error instanceof SetupError;
      if (isFinal || cancellation.abandoned || performance.now() > deadline) throw error;
      await state.inboxFailed(error);
      const pause = outageBackoff(++(jobs[0] as Job).pauses);
      await cancellation.race(() => sleep(pause, state.drained));
    }
  }
}

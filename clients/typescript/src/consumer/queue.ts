/** Reads the consumer's queue in the database. */
import { rootMessage, SetupError } from "../errors";
import type { Scheduler } from "./scheduler";
import { type State, inTime, reason } from "./state";

/** The longest time between two fetches, which also renew and release the leases of lanes. */
const RENEW_MS = 1000;
/** Without a broker, the pause between fetches grows with the idle time, within these limits. */
const MIN_PAUSE_MS = 10;
const MAX_PAUSE_MS = 200;
const PAUSES_PER_IDLE_TIME = 8;
/** What one call of `inbox_due` can return. */
const DUE_ROWS = 256;

/** @internal */
export class Queue<Tx> {
  private fetchedAt = -Infinity;
  private rowsAt = performance.now();
  /** Whether the last fetch returned so many rows that more probably wait. */
  private eager = false;
  private mayHoldLeases = false;

  constructor(
    private readonly state: State<Tx>,
    private readonly scheduler: Scheduler<Tx>,
    private readonly onFetched: () => void,
  ) {}

  /** Finds out whether the schema has `inbox_fetch`. Returns false if the database failed. */
  async open(): Promise<boolean> {
    const { settings, store } = this.state;
    if (!store.hasQueue) return true;
    try {
      await inTime(store.fetch("", 0));
      return true;
    } catch (error) {
      if (!(error instanceof SetupError)) {
        settings.logger.warn(`cannot read the queue: ${reason(error)}`);
        return false;
      }
      const problem = `cannot call inbox_fetch: ${rootMessage(error)}`;
      const hint = "Hint: run `outbox migrate`, and restart the consumer";
      if (settings.source === undefined) {
        const text = `${problem}. A consumer without a broker needs it. ${hint}`;
        throw new SetupError(text, { cause: error.cause });
      }
      settings.logger.warn(`${problem}. Failing messages can slow down the others. ${hint}`);
      store.hasQueue = false;
      return true;
    }
  }

  /** Hands messages to the workers, if they have room. Returns the time until the next call. */
  async read(): Promise<number> {
    const { state, scheduler } = this;
    const { settings, store } = state;
    try {
      if (store.hasQueue) return await this.fetch();
      if (scheduler.deferredJobs < Math.max(settings.maxPending, DUE_ROWS)) {
        scheduler.submitDeferred(await inTime(store.due()));
      }
    } catch (error) {
      if (error instanceof SetupError) throw error;
      if (await state.probe()) settings.logger.warn(`cannot read the queue: ${reason(error)}`);
    }
    return RENEW_MS;
  }

  /** Lets other processes take this one's lanes at once. */
  async close(): Promise<void> {
    const { settings, store } = this.state;
    try {
      if (this.mayHoldLeases) await store.fetch("", 0);
    } catch (error) {
      settings.logger.warn(`cannot release the queue's keys: ${reason(error)}`);
    }
  }

  private async fetch(): Promise<number> {
    const { state, scheduler } = this;
    const room = scheduler.queueRoom();
    if (room > 0 || performance.now() - this.fetchedAt >= RENEW_MS) {
      this.mayHoldLeases = true;
      const jobs = await inTime(state.store.fetch(scheduler.heldLanes(), room));
      scheduler.submitDeferred(jobs);
      this.fetchedAt = performance.now();
      if (jobs.length > 0) this.rowsAt = this.fetchedAt;
      if (room > 0) this.eager = jobs.length * 4 >= room;
      this.onFetched();
    }
    const now = performance.now();
    const untilRenewal = Math.max(this.fetchedAt + RENEW_MS - now, 1);
    // The workers end the wait when they have room again.
    if (scheduler.queueRoom() === 0) return untilRenewal;
    if (this.eager) return 0;
    if (state.settings.source) return untilRenewal;
    const pause = (now - this.rowsAt) / PAUSES_PER_IDLE_TIME;
    return Math.min(Math.max(pause, MIN_PAUSE_MS), MAX_PAUSE_MS);
  }
}

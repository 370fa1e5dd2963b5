/** Decides when and how much to fetch from the consumer's queue in the database. */
import { SetupError } from "../errors";
import { MAX_PENDING_BYTES } from "./lanes";
import { Leases } from "./leases";
import type { Listener } from "./listener";
import type { Scheduler } from "./scheduler";
import type { State } from "./state";
import { MAX_PAUSE_MS, MIN_PAUSE_MS, Traffic } from "./traffic";

/** The longest time between two fetches, which also renew and release the leases of lanes. */
const RENEW_MS = 1000;
/** A fetch's cost grows with the held lanes. One that adds few rows to many waits this long. */
const TOP_UP_PAUSE_MS = 25;
const LANES_PER_TOP_UP_ROW = 4;

/** @internal */
export class Queue<Tx> {
  private readonly leases: Leases<Tx>;
  private readonly traffic = new Traffic();
  private listener: Listener | undefined;
  /** When the last successful fetch began and ended. */
  private beganAt = -Infinity;
  private fetchedAt = -Infinity;
  /** The end of the pause that `read` has returned, if the workers may shorten it. */
  private wakeAt = -Infinity;
  /** Whether the last fetch returned so many rows that more probably wait. */
  private eager = true;
  private mayHoldLeases = false;

  constructor(
    private readonly state: State<Tx>,
    private readonly scheduler: Scheduler<Tx>,
    private readonly onFetched: () => void,
  ) {
    this.leases = new Leases(state, scheduler);
  }

  /** Finds out which functions the schema has. Returns false if the database failed. */
  async open(): Promise<boolean> {
    const { state } = this;
    try {
      await state.inTime(state.store.detectSchema());
      return true;
    } catch (error) {
      if (error instanceof SetupError) throw error;
      state.warn("cannot read the queue", error);
      return false;
    }
  }

  /** Subscribes to the relay's notifications until the shutdown. Call it after `open`. */
  listen(): void {
    const { state } = this;
    const { source, listensExplicitly, schema = "outbox", name, logger } = state.settings;
    const { listener } = state.store;
    if (source || !listener) return;
    const wake = (): void => {
      state.woken = true;
      this.reconsider();
    };
    const log = (message: string): void => logger.info(message);
    this.listener = listener;
    const notify = listensExplicitly ? (channel: string) => state.store.notify(channel) : undefined;
    listener.subscribe({ payload: `${schema} ${name}`, wake, log, notify }, state.stopping);
  }

  /** Hands messages to the workers, if they have room. Returns the time until the next call. */
  async read(): Promise<number> {
    const { state, leases } = this;
    this.wakeAt = -Infinity;
    if (state.stopping.aborted && !this.mayHoldLeases) return RENEW_MS;
    try {
      if (leases.giveBack() || this.dueAt() <= performance.now()) await this.fetch();
      this.wakeAt = Math.min(this.dueAt(), leases.giveBackAt);
      return Math.ceil(this.wakeAt - performance.now());
    } catch (error) {
      if (error instanceof SetupError) throw error;
      if (await state.probe()) state.warn("cannot read the queue", error);
    }
    return RENEW_MS;
  }

  /** Ends the pause if the workers now need a fetch sooner. */
  reconsider(): void {
    if (this.dueAt() < this.wakeAt) this.state.poll.set();
  }

  /** Lets other processes take this one's lanes at once. */
  async close(): Promise<void> {
    this.leases.close();
    try {
      if (this.mayHoldLeases) await this.state.store.fetch("", 0, 1);
    } catch (error) {
      this.state.warn("cannot release the queue's keys", error);
    }
  }

  private async fetch(): Promise<void> {
    const { state, scheduler, leases } = this;
    const [room, beganAt] = [this.room(), performance.now()];
    const { laneRows } = scheduler.window;
    this.mayHoldLeases = true;
    if (room > 0) state.fetchDue = state.woken = false;
    const jobs = await state.inTime(state.store.fetch(leases.held(), room, laneRows));
    leases.renewed(beganAt);
    scheduler.submitDeferred(jobs, laneRows);
    [this.beganAt, this.fetchedAt] = [beganAt, performance.now()];
    if (jobs.length > 0) this.traffic.record(this.fetchedAt);
    if (room > 0) this.eager = jobs.length * 4 >= room;
    // What was given back may still be there when a worker becomes free.
    else if (scheduler.stalled) this.eager = true;
    this.onFetched();
  }

  /** Returns how many messages to ask for. */
  private room(): number {
    const { exclusive, stalled, fromQueue, window, idleWorkers } = this.scheduler;
    const { status, stopping } = this.state;
    if (exclusive || stalled || status.paused || stopping.aborted) return 0;
    return fromQueue.bytes < MAX_PENDING_BYTES ? window.room(fromQueue.jobs, idleWorkers) : 0;
  }

  private dueAt(): number {
    const room = this.room();
    if (room === 0) return this.fetchedAt + RENEW_MS;
    return this.fetchedAt + Math.max(this.pause(), this.pauseForHeldLanes(room));
  }

  private pauseForHeldLanes(room: number): number {
    if (room * LANES_PER_TOP_UP_ROW >= this.scheduler.fromQueue.byName.size) return 0;
    // While the connections limit the rate, a few more handlers would only wait for them too.
    return this.state.connections.waitingWorkers > room ? MAX_PAUSE_MS : TOP_UP_PAUSE_MS;
  }

  private pause(): number {
    if (this.eager || this.state.fetchDue) return 0;
    if (this.state.woken) return this.beganAt + MIN_PAUSE_MS - this.fetchedAt;
    if (this.state.settings.source || this.listener?.isListening) return RENEW_MS;
    return this.traffic.pause(this.fetchedAt);
  }
}

import { Cancellation } from "./cancellation";
import { referenceOf } from "./identity";
import { hasDeferral, isOverdue, isRevoked, type Job } from "./job";
import { type Lane, Lanes, MAX_PENDING_BYTES } from "./lanes";
import { type Line, Ready } from "./ready";
import type { BrokerDelivery } from "./source";
import type { State } from "./state";
import { MAX_DELAY_MS, outageBackoff, sleep } from "./waiting";
import { Window } from "./window";
import { advance } from "./worker";

/** After this long, a key may well have new messages. */
const SLOW_LANE_MS = 100;

/**
 * Decides which jobs run when: one batch at a time for each lane, and at most `workers` at once. A
 * lane that waits for a backoff holds no worker.
 * @internal
 */
export class Scheduler<Tx> {
  readonly fromBroker = new Lanes();
  readonly fromQueue = new Lanes();
  readonly ready = new Ready();
  readonly window: Window;
  /** How many jobs have finished. */
  finished = 0;
  /** No job from the queue starts after this time, because its lease is about to end. */
  leasedUntil = Infinity;
  /** Whether a job runs alone, or waits for the others to finish so that it can. */
  exclusive = false;
  /** Whether jobs have waited too long for a worker, and none has become free since. */
  stalled = false;
  private readonly running = new Map<Cancellation, Job[]>();
  private readonly watched = new WeakSet<AbortSignal>();
  private scheduled = false;
  private onDrained: (() => void) | undefined;

  constructor(
    private readonly state: State<Tx>,
    private readonly afterBatch: () => void,
  ) {
    this.window = new Window(state.settings.workers, state.settings.batchSize);
  }

  get idleWorkers(): number {
    return this.state.settings.workers - this.running.size;
  }

  /** Whether the broker's jobs fill less than `factor` times their limits. */
  hasRoom(factor = 1): boolean {
    const { jobs, bytes } = this.fromBroker;
    return jobs < this.state.settings.maxPending * factor && bytes < MAX_PENDING_BYTES * factor;
  }

  isIdle(): boolean {
    return this.fromBroker.jobs + this.fromQueue.jobs === 0;
  }

  /** Returns the enqueue time of the oldest unfinished message. */
  oldest(): Date | undefined {
    if (this.isIdle()) return undefined;
    return new Date(Math.min(this.fromBroker.oldest(), this.fromQueue.oldest()));
  }

  submit(delivery: BrokerDelivery): void {
    const { message, partition, offset, positionTime } = delivery;
    const { name, batchSize, transactional } = this.state.settings;
    const job: Job = {
      message,
      reference: referenceOf(name, message),
      partition,
      offset,
      delivery,
      attempts: null,
      alone: false,
      positionTime,
      limit: batchSize,
      suspectLimit: 0,
      pauses: 0,
      status: "open",
    };
    if (delivery.mustLeave) job.deferral = "without error";
    if (!transactional) this.watch(delivery.revoked);
    const lane = this.fromBroker.add(job);
    if (lane) this.ready.add(lane);
    if (!lane || this.scheduled) return;
    // Messages that arrive together can then share a batch.
    this.scheduled = true;
    setImmediate(() => {
      this.scheduled = false;
      this.dispatch();
    });
  }

  submitDeferred(jobs: Job[], laneRows: number): void {
    const { fromQueue } = this;
    for (const lane of jobs.map((job) => fromQueue.add(job))) {
      if (lane === undefined) continue;
      // A retry comes without the messages after it.
      lane.hasMore = lane.jobs.length >= laneRows || lane.jobs[0]?.attempts !== 0;
      this.ready.add(lane);
    }
    this.dispatch();
  }

  /** Starts as many batches as may run. */
  dispatch(): void {
    const { status, stopping } = this.state;
    if (this.running.size === 0) this.exclusive = false;
    const isLeased = performance.now() < this.leasedUntil;
    while (this.idleWorkers > 0 && !this.exclusive && !status.paused) {
      const line = this.ready.next(isLeased);
      if (line === undefined || !status.databaseAvailable || stopping.aborted) return;
      this.exclusive = (line.lanes[0]?.jobs[0] as Job).alone;
      if (this.exclusive && this.running.size > 0) return;
      this.run(line).catch(this.state.fail);
    }
  }

  /** Asks the handlers of the `affected` jobs to stop. */
  cancel(why: string, affected: (job: Job) => boolean): void {
    const reason = new Error(why);
    for (const [each, jobs] of this.running) if (jobs.some(affected)) each.cancel(reason);
  }

  /** Ends the running handlers' transactions. Returns the number of busy workers. */
  abandon(why: string): number {
    for (const each of this.running.keys()) each.abandon(new Error(why));
    return this.running.size;
  }

  /** Waits for the running batches. None begins after `stopping`. */
  async drain(): Promise<void> {
    if (this.running.size > 0) await new Promise<void>((resolve) => (this.onDrained = resolve));
  }

  /** Without a transaction, no lock keeps a key's next owner from running beside this one. */
  private watch(revoked: AbortSignal): void {
    if (this.watched.has(revoked)) return;
    this.watched.add(revoked);
    revoked.addEventListener("abort", () =>
      this.cancel("the message's partition or channel was lost", isRevoked),
    );
  }

  private async run(line: Line): Promise<void> {
    for (const job of line.lanes[0]?.jobs ?? []) {
      if (!isOverdue(job)) break;
      if (!job.suspectedCommit) job.deferral ??= "without error";
    }
    const lanes = this.ready.take(line);
    const jobs: Job[] = [];
    for (const lane of lanes) for (let n = 0; n < lane.running; n++) jobs.push(lane.jobs[n] as Job);
    const [cancellation, startedAt] = [new Cancellation(), performance.now()];
    this.running.set(cancellation, jobs);
    try {
      const mayContinue = await advance(this.state, jobs, cancellation);
      const backoffMs = mayContinue ? 0 : backoffOf(jobs);
      const now = performance.now();
      // A batch that never reached the handler says nothing about its speed.
      if (line.deferred && cancellation.hasStarted) this.window.record(now - startedAt);
      for (const lane of lanes) this.settle(lane, backoffMs, now);
    } catch (error) {
      this.state.fail(error);
    }
    this.running.delete(cancellation);
    this.ready.finished(line, jobs.length);
    this.stalled = false;
    if (this.running.size === 0) this.onDrained?.();
    this.dispatch();
    this.afterBatch();
  }

  /** Takes a lane back from its worker. */
  private settle(lane: Lane, backoffMs: number, now: number): void {
    const lanes = lane.deferred ? this.fromQueue : this.fromBroker;
    const taken = lane.jobs.slice(0, lane.running);
    lane.running = 0;
    this.finished += taken.length - taken.filter(isOpen).length;
    // The later messages of a lane in the database cannot run before one that waits.
    if (taken.some(({ status }) => status === "skipped")) {
      if (!this.state.settings.source) this.state.woken = true;
      return void lanes.truncate(lane);
    }
    lanes.remove(lane, taken.length, (job) => !isOpen(job) || isRevoked(job));
    if (lane.lost) lanes.truncate(lane, hasDeferral);
    if (taken.some(({ movesLane }) => movesLane)) {
      for (const job of lane.jobs) if (!job.suspectedCommit) job.deferral ??= "without error";
    }
    if (lane.jobs.length > 0) {
      const pauseMs = taken.find((job) => job.pauseMs !== undefined)?.pauseMs ?? backoffMs;
      for (const job of taken) job.pauseMs = undefined;
      if (pauseMs === 0) this.ready.add(lane);
      else void this.pause(lane, pauseMs);
    } else if (lane.deferred) {
      // The fetch after a notification has skipped the lane if that was held then.
      const canWait = !this.state.settings.source && now - lane.createdAt < SLOW_LANE_MS;
      if (lane.hasMore || !canWait) this.state.fetchSoon();
      else this.state.woken = true;
    }
  }

  /** The key's messages from a new assignment must not wait for a revoked one. */
  private async pause(lane: Lane, ms: number): Promise<void> {
    const { stopping } = this.state;
    await sleep(Math.min(ms, MAX_DELAY_MS), stopping, lane.jobs[0]?.delivery?.revoked ?? stopping);
    if (lane.jobs.length > 0) this.ready.add(lane);
    this.dispatch();
  }
}

/** Returns how long the jobs that are still open wait in memory. */
function backoffOf(jobs: Job[]): number {
  const first = jobs.find(isOpen);
  return first ? (first.pauseMs ?? outageBackoff(++first.pauses)) : 0;
}

function isOpen({ status }: Job): boolean {
  return status === "open";
}

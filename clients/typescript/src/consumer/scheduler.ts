import { referenceOf } from "./identity";
import { isRevoked, type Job } from "./job";
import type { Delivery } from "./source";
import type { State } from "./state";
import { MAX_DELAY_MS, outageBackoff, sleep } from "./waiting";
import { advance } from "./worker";

const MAX_PENDING_BYTES = 64 * 1024 * 1024;
/** The limits for the number of jobs from the queue in memory. */
const MIN_CAPACITY = 256;
const MAX_CAPACITY = 4096;

/** The unfinished jobs of one key from one origin, in order. */
interface Lane {
  readonly name: string;
  /** Whether its jobs come from the queue. The database keeps their order with the broker's. */
  readonly deferred: boolean;
  readonly jobs: Job[];
}

/** The jobs that one worker has taken from the front of a lane. */
type Share = [lane: Lane, jobs: Job[]];

/**
 * Decides which jobs run when: one transaction at a time for each lane, and at most `workers` at
 * once. A lane that waits for a backoff holds no worker.
 * @internal
 */
export class Scheduler<Tx> {
  /** How many jobs have finished. */
  finished = 0;
  /** How many jobs from the queue are in memory. */
  deferredJobs = 0;
  private deferredBytes = 0;
  private readonly capacity: number;
  /** Each lane is ready, running, or waiting for a backoff. */
  private readonly brokerLanes = new Map<string, Lane>();
  private readonly queueLanes = new Map<string, Lane>();
  private readonly ready: Lane[] = [];
  private readonly running = new Set<Promise<void>>();
  private exclusive = false;
  private scheduled = false;
  private pending = 0;
  private pendingBytes = 0;

  constructor(
    private readonly state: State<Tx>,
    private readonly onRoom: () => void,
  ) {
    const { workers, batchSize } = state.settings;
    const twoRounds = batchSize > 1 ? 2 * workers * batchSize : 0;
    this.capacity = Math.min(Math.max(twoRounds, MIN_CAPACITY), MAX_CAPACITY);
  }

  hasRoom(): boolean {
    return this.pending < this.state.settings.maxPending && this.pendingBytes < MAX_PENDING_BYTES;
  }

  /** Returns how many messages to ask the queue for. */
  queueRoom(): number {
    const { capacity, deferredJobs } = this;
    if (this.deferredBytes >= MAX_PENDING_BYTES) return 0;
    if (deferredJobs * 2 <= capacity) return capacity - deferredJobs;
    // A few slow keys must not keep the other keys from the idle workers.
    return this.queueLanes.size < this.state.settings.workers ? capacity / 2 : 0;
  }

  /** Returns the digits of the queue's lanes that are in memory. */
  heldLanes(): string {
    return [...this.queueLanes.keys()].join("");
  }

  isIdle(): boolean {
    return this.brokerLanes.size + this.queueLanes.size === 0;
  }

  submit(delivery: Delivery): void {
    const { message, partition, offset, positionTime } = delivery;
    const { name, batchSize } = this.state.settings;
    const reference = referenceOf(name, message);
    const job: Job = {
      message,
      reference,
      partition,
      offset,
      delivery,
      attempts: null,
      alone: false,
      positionTime,
      limit: batchSize,
      pauses: 0,
      status: "open",
    };
    if (delivery.mustLeave) job.deferral = "without error";
    this.pending++;
    this.pendingBytes += message.payload.length;
    this.add(job);
  }

  /** Drops the jobs that are in memory already, which `inbox_due` returns again. */
  submitDeferred(jobs: Job[]): void {
    const isNew = (job: Job): boolean =>
      !this.queueLanes.get(laneOf(job))?.jobs.some(({ reference }) => reference === job.reference);
    for (const job of jobs.filter(isNew)) {
      this.deferredJobs++;
      this.deferredBytes += job.message.payload.length;
      this.add(job);
    }
  }

  /** Returns the enqueue time of the oldest unfinished message. */
  oldest(): Date | undefined {
    let oldest: Date | undefined;
    for (const { jobs } of [...this.brokerLanes.values(), ...this.queueLanes.values()]) {
      for (const { message } of jobs) if (!oldest || message.time < oldest) oldest = message.time;
    }
    return oldest;
  }

  /** Waits for the running transactions. None begins after `stopping`. */
  async drain(): Promise<void> {
    await Promise.all(this.running);
  }

  /** Starts as many transactions as may run. */
  dispatch(): void {
    const { settings, status, stopping } = this.state;
    while (
      this.running.size < settings.workers &&
      !this.exclusive &&
      status.databaseAvailable &&
      !stopping.aborted
    ) {
      const lane = this.ready[0];
      if (lane === undefined) return;
      const { alone } = lane.jobs[0] as Job;
      if (alone && this.running.size > 0) return;
      const shares = this.take();
      if (shares.length === 0) continue;
      this.exclusive = alone;
      const work = this.run(shares)
        .catch(this.state.fail)
        .then(() => {
          this.running.delete(work);
          this.exclusive = false;
          this.dispatch();
        });
      this.running.add(work);
    }
  }

  private add(job: Job): void {
    const [name, deferred] = [laneOf(job), job.delivery === undefined];
    const lanes = deferred ? this.queueLanes : this.brokerLanes;
    const lane = lanes.get(name);
    if (lane) {
      lane.jobs.push(job);
      return;
    }
    const created = { name, deferred, jobs: [job] };
    lanes.set(name, created);
    this.ready.push(created);
    if (this.scheduled) return;
    // Messages that arrive together can then share a batch.
    this.scheduled = true;
    setImmediate(() => {
      this.scheduled = false;
      this.dispatch();
    });
  }

  /** Takes one batch from the ready lanes. Its jobs have one origin. */
  private take(): Share[] {
    const shares: Share[] = [];
    const deferred = this.ready[0]?.deferred;
    let size = 0;
    let limit = Infinity;
    for (let lane = this.ready[0]; lane && size < limit; lane = this.ready[0]) {
      if (lane.deferred !== deferred) break;
      if (isRevoked(lane.jobs[0] as Job)) {
        this.ready.shift();
        this.release(lane, lane.jobs.length, isRevoked);
        this.resume(lane);
        // The next lane's job may have to run alone.
        break;
      }
      const jobs: Job[] = [];
      for (const job of lane.jobs) {
        const lower = Math.min(limit, job.deferral === undefined ? job.limit : 1);
        if (size >= lower || isRevoked(job)) break;
        limit = lower;
        size++;
        jobs.push(job);
      }
      if (jobs.length === 0) break;
      this.ready.shift();
      shares.push([lane, jobs]);
    }
    return shares;
  }

  private async run(shares: Share[]): Promise<void> {
    const all = shares.flatMap(([, jobs]) => jobs);
    const mayContinue = await advance(this.state, all);
    const delay = mayContinue ? 0 : pauseOf(all);
    const { settings, poll } = this.state;
    const wasFull = this.queueRoom() === 0;
    for (const [lane, jobs] of shares) {
      this.finished += jobs.length - jobs.filter(isOpen).length;
      // The later messages of a lane in the database cannot run before one that waits.
      const waits = jobs.some(({ status }) => status === "skipped");
      if (waits) this.release(lane, lane.jobs.length, () => true);
      else this.release(lane, jobs.length, (job) => !isOpen(job));
      // More of its messages may wait. A consumer without a broker polls often enough.
      if (lane.deferred && !waits && lane.jobs.length === 0 && settings.source) poll.set();
      if (delay === 0 || lane.jobs.length === 0) this.resume(lane);
      else void this.pause(lane, delay);
    }
    if (wasFull && this.queueRoom() > 0) poll.set();
  }

  /** The key's messages from a new assignment must not wait for a revoked one. */
  private async pause(lane: Lane, ms: number): Promise<void> {
    const { stopping } = this.state;
    await sleep(Math.min(ms, MAX_DELAY_MS), stopping, lane.jobs[0]?.delivery?.revoked ?? stopping);
    this.resume(lane);
    this.dispatch();
  }

  /** Removes the jobs that are `over` from the first `count` of a lane. */
  private release({ jobs }: Lane, count: number, over: (job: Job) => boolean): void {
    const kept: Job[] = [];
    for (let n = 0; n < count; n++) {
      const job = jobs.shift() as Job;
      if (!over(job)) kept.push(job);
      else if (!job.delivery) {
        this.deferredJobs--;
        this.deferredBytes -= job.message.payload.length;
      } else {
        this.pending--;
        this.pendingBytes -= job.message.payload.length;
      }
    }
    for (const job of kept.reverse()) jobs.unshift(job);
    // Waking the source for each message would cost more than it gains.
    if (this.pending <= this.state.settings.maxPending * 0.9 && this.hasRoom()) this.onRoom();
  }

  private resume(lane: Lane): void {
    if (lane.jobs.length > 0) this.ready.push(lane);
    else (lane.deferred ? this.queueLanes : this.brokerLanes).delete(lane.name);
  }
}

function laneOf({ reference }: Job): string {
  return reference.slice(64);
}

/** Returns how long the jobs that are still open wait in memory. */
function pauseOf(jobs: Job[]): number {
  const open = jobs.filter(isOpen);
  const first = open[0];
  if (first === undefined) return 0;
  const chosen = open.find(({ pauseMs }) => pauseMs !== undefined)?.pauseMs;
  for (const job of open) job.pauseMs = undefined;
  return chosen ?? outageBackoff(++first.pauses);
}

function isOpen({ status }: Job): boolean {
  return status === "open";
}

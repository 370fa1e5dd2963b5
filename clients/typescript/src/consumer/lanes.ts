/** The jobs in memory that come from one origin: the broker or the queue. */
import { type Job, laneOf } from "./job";

/** The most payload bytes to hold from each origin. */
export const MAX_PENDING_BYTES = 64 * 1024 * 1024;

/** The unfinished jobs of one key, in order. It is ready, running, or waiting for a backoff. */
export interface Lane {
  readonly name: string;
  /** Whether its jobs come from the queue. The database keeps their order with the broker's. */
  readonly deferred: boolean;
  readonly jobs: Job[];
  readonly createdAt: number;
  /** How many of its first jobs a worker has taken. */
  running: number;
  /** Whether the queue probably has further messages of it. */
  hasMore: boolean;
  /** Whether its lease has expired. */
  lost: boolean;
}

export class Lanes {
  /** The oldest comes first. */
  readonly byName = new Map<string, Lane>();
  jobs = 0;
  bytes = 0;

  /** Returns the job's lane if that is new. */
  add(job: Job): Lane | undefined {
    this.jobs++;
    this.bytes += job.message.payload.length;
    const name = laneOf(job);
    if (this.byName.get(name)?.jobs.push(job)) return undefined;
    const lane = {
      name,
      deferred: job.delivery === undefined,
      jobs: [job],
      createdAt: performance.now(),
      running: 0,
      hasMore: false,
      lost: false,
    };
    this.byName.set(name, lane);
    return lane;
  }

  /** Removes the jobs that are `over` from the first `count` of a lane. */
  remove(lane: Lane, count: number, over: (job: Job) => boolean): void {
    const kept: Job[] = [];
    for (let n = 0; n < count; n++) {
      const job = lane.jobs.shift() as Job;
      if (over(job)) this.subtract(job);
      else kept.push(job);
    }
    for (const job of kept.reverse()) lane.jobs.unshift(job);
    if (lane.jobs.length === 0) this.byName.delete(lane.name);
  }

  /** Removes the jobs after the last one that runs or `stays`. Returns whether there were any. */
  truncate(lane: Lane, stays: (job: Job) => boolean = () => false): boolean {
    const removed = lane.jobs.splice(Math.max(lane.running, lane.jobs.findLastIndex(stays) + 1));
    for (const job of removed) this.subtract(job);
    if (lane.jobs.length === 0) this.byName.delete(lane.name);
    return removed.length > 0;
  }

  /** Returns the enqueue time of the oldest message in milliseconds, or `Infinity`. */
  oldest(): number {
    let oldest = Infinity;
    for (const { jobs } of this.byName.values()) {
      for (const { message } of jobs) oldest = Math.min(oldest, message.time.getTime());
    }
    return oldest;
  }

  private subtract(job: Job): void {
    this.jobs--;
    this.bytes -= job.message.payload.length;
  }
}

/** Forms batches from the lanes that wait for a worker. */
import { isOverdue, isRevoked, type Job } from "./job";
import type { Lane } from "./lanes";

/** A batch leaves up to this share of its room empty, to keep a lane in one piece. */
const MAX_UNUSED_SHARE = 1 / 16;

/** Lanes whose first jobs can share a batch, in the order of their arrival. */
export interface Line {
  readonly deferred: boolean;
  readonly suspectLimit: number;
  lanes: Lane[];
}

/** The lines take turns, so suspects that wait neither delay nor shrink the other batches. */
export class Ready {
  private lines: Line[] = [];
  /** How many jobs run under each suspect limit. */
  private readonly running = new Map<number, number>();

  add(lane: Lane): void {
    const { deferred } = lane;
    const { suspectLimit } = lane.jobs[0] as Job;
    const line = this.lines.find(
      (each) => each.deferred === deferred && each.suspectLimit === suspectLimit,
    );
    if (line) line.lanes.push(lane);
    else this.lines.push({ deferred, suspectLimit, lanes: [lane] });
  }

  /** Returns the line whose turn it is. */
  next(includeQueue: boolean): Line | undefined {
    const mayRun = (line: Line): boolean =>
      (includeQueue || !line.deferred) && this.budget(line) > 0;
    // Overdue jobs only move to the queue. Between slow handlers, that would take too long.
    const isUrgent = (line: Line): boolean => isOverdue(line.lanes[0]?.jobs[0] as Job);
    return this.lines.find((line) => isUrgent(line) && mayRun(line)) ?? this.lines.find(mayRun);
  }

  /** Returns the queue's lane that runs next. */
  nextOfQueue(): Lane | undefined {
    return this.lines.find(({ deferred }) => deferred)?.lanes[0];
  }

  /** Takes the lanes of one batch, and sets their `running`. Call `finished` after the batch. */
  take(line: Line): Lane[] {
    const taken: Lane[] = [];
    const first = line.lanes[0]?.jobs[0] as Job;
    let size = 0;
    let limit = this.budget(line);
    for (let lane = line.lanes[0]; lane && size < limit; lane = line.lanes[0]) {
      // The rest of a divided lane would often need a transaction of its own.
      if (limit - size < Math.min(lane.jobs.length, limit * MAX_UNUSED_SHARE)) break;
      for (const job of lane.jobs) {
        const lower = job.deferral === undefined ? Math.min(limit, job.limit) : limit;
        if (size >= lower || !canShareBatch(first, job)) break;
        limit = lower;
        size++;
        lane.running++;
      }
      if (lane.running === 0) break;
      taken.push(lane);
      line.lanes.shift();
      if (first.deferral !== undefined) break;
    }
    this.count(line, size);
    this.lines.splice(this.lines.indexOf(line), 1);
    if (line.lanes.length > 0) this.lines.push(line);
    return taken;
  }

  finished(line: Line, jobs: number): void {
    this.count(line, -jobs);
  }

  /** Removes the lanes that have become empty. */
  prune(): void {
    for (const line of this.lines) line.lanes = line.lanes.filter(({ jobs }) => jobs.length > 0);
    this.lines = this.lines.filter(({ lanes }) => lanes.length > 0);
  }

  private count({ suspectLimit }: Line, jobs: number): void {
    this.running.set(suspectLimit, (this.running.get(suspectLimit) ?? 0) + jobs);
  }

  private budget({ suspectLimit }: Line): number {
    return suspectLimit === 0 ? Infinity : suspectLimit - (this.running.get(suspectLimit) ?? 0);
  }
}

function canShareBatch(first: Job, job: Job): boolean {
  return (
    job.suspectLimit === first.suspectLimit &&
    job.deferral === first.deferral &&
    isRevoked(job) === isRevoked(first)
  );
}

/** Gives up the queue's jobs that this process cannot start soon, or may no longer start. */
import { hasDeferral, type Job } from "./job";
import type { Scheduler } from "./scheduler";
import type { State } from "./state";

/** A job that has not started this long after its fetch is left to other processes. */
const GIVE_BACK_MS = 1000;
/** How long a fetch leases its lanes. */
const LEASE_MS = 5000;
/** No handler without a transaction starts this close to the end of its lease. */
const LEASE_MARGIN_MS = 1000;

/** @internal */
export class Leases<Tx> {
  /** When `giveBack` may have more to do. */
  giveBackAt = Infinity;
  private expiry: ReturnType<typeof setTimeout> | undefined;

  constructor(
    private readonly state: State<Tx>,
    private readonly scheduler: Scheduler<Tx>,
  ) {}

  /** Returns the digits of the lanes that are in memory. */
  held(): string {
    return [...this.scheduler.fromQueue.byName.keys()].join("");
  }

  /** Drops the jobs that have waited too long. Returns whether a lane can now be released. */
  giveBack(): boolean {
    const { scheduler } = this;
    const { fromQueue, fromBroker, ready } = scheduler;
    const [now, before] = [performance.now(), fromQueue.byName.size];
    // The broker's jobs would otherwise take each free worker before the next fetch has returned.
    const next = fromBroker.jobs > 0 ? ready.nextOfQueue()?.jobs[0] : undefined;
    this.giveBackAt = Infinity;
    for (const lane of fromQueue.byName.values()) {
      if (this.state.stopping.aborted) {
        fromQueue.truncate(lane);
      } else if (this.state.status.paused) {
        fromQueue.truncate(lane, (job) => Boolean(job.deferral ?? job.suspectedCommit));
      } else if (now < lane.createdAt + GIVE_BACK_MS) {
        this.giveBackAt = lane.createdAt + GIVE_BACK_MS;
        break;
      } else {
        fromQueue.truncate(lane, (job) => job === next || mustStay(job));
      }
    }
    if (fromQueue.byName.size === before) return false;
    ready.prune();
    if (scheduler.idleWorkers === 0) {
      scheduler.window.reset();
      scheduler.stalled = true;
    }
    return true;
  }

  /** Notes a successful fetch. A transaction locks its message, and so needs no lease. */
  renewed(beganAt: number): void {
    if (this.state.settings.transactional) return;
    const endsAt = beganAt + LEASE_MS;
    this.scheduler.leasedUntil = endsAt - LEASE_MARGIN_MS;
    this.close();
    this.expiry = setTimeout(() => this.expire(), Math.max(endsAt - performance.now(), 1)).unref();
  }

  close(): void {
    clearTimeout(this.expiry);
  }

  private expire(): void {
    const { fromQueue, ready } = this.scheduler;
    if (fromQueue.jobs === 0 || this.state.drained.aborted) return;
    this.state.settings.logger.warn(
      `the leases of ${fromQueue.byName.size} keys were not renewed within ${LEASE_MS / 1000} s, ` +
        "so their handlers are canceled. Hint: check the database and the connection pool, and " +
        "do not block the event loop",
    );
    for (const lane of fromQueue.byName.values()) {
      lane.lost = true;
      fromQueue.truncate(lane, hasDeferral);
    }
    ready.prune();
    this.scheduler.cancel("the lease of the message's key was lost", ({ delivery }) => !delivery);
  }
}

/** Whether a new fetch of the job would lose what is known about it, or its turn to run alone. */
function mustStay(job: Job): boolean {
  const { deferral, suspectedCommit, split, called, postponedInMemory } = job;
  return job.alone || Boolean(deferral ?? suspectedCommit ?? split ?? called ?? postponedInMemory);
}

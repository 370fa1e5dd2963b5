/** Combines the calls that many workers make at the same time, so that they share a commit. */
import { setImmediate } from "node:timers/promises";
import type { Connections } from "./connections";
import type { Job } from "./job";
import type { Store } from "./store";
import type { Verdict } from "./verdict";

/** Returns one result for each job, or none at all. */
type Call<T> = (jobs: Job[]) => Promise<T[]>;

interface Request {
  readonly jobs: Job[];
  readonly resolve: (results: unknown[] | Promise<unknown[]>) => void;
}

export class Completer<Tx> {
  /** For each kind of call that is in progress, the requests that wait for the next one. */
  private readonly waiting = new Map<string, Request[]>();

  constructor(
    private readonly store: Store<Tx>,
    private readonly connections: Connections<Tx>,
  ) {}

  record(jobs: Job[]): Promise<number[]> {
    const { suspectLimit, alone } = jobs[0] as Job;
    return this.join(`record ${suspectLimit} ${+alone}`, jobs, (all) => this.store.record(all));
  }

  peek(jobs: Job[], recorded: boolean): Promise<Verdict[]> {
    const kind = `peek ${jobs[0]?.attempts ?? ""} ${+recorded}`;
    return this.join(kind, jobs, (all) => this.store.peek(all, recorded));
  }

  /** Claims jobs whose handler has succeeded without a transaction. */
  complete(jobs: Job[], recorded: boolean): Promise<Verdict[]> {
    const kind = `claim ${jobs[0]?.attempts ?? ""} ${+recorded}`;
    return this.join(kind, jobs, (all) => this.store.complete(all, recorded));
  }

  private join<T>(kind: string, jobs: Job[], call: Call<T>): Promise<T[]> {
    // A job that has had to wait may be locked, and would delay the others.
    if ((jobs[0] as Job).pauses > 0) return this.connections.use(() => call(jobs));
    return new Promise<unknown[]>((resolve) => {
      const waiting = this.waiting.get(kind);
      if (waiting) waiting.push({ jobs, resolve });
      else void this.serve(kind, [{ jobs, resolve }], call);
    }) as Promise<T[]>;
  }

  private async serve(kind: string, waiting: Request[], call: Call<unknown>): Promise<void> {
    this.waiting.set(kind, waiting);
    // Workers that finish in the same turn of the event loop join the first call.
    await setImmediate();
    while (waiting.length > 0) await this.connections.use(() => this.send(waiting.splice(0), call));
    this.waiting.delete(kind);
  }

  private async send(requests: Request[], call: Call<unknown>): Promise<void> {
    const calling = call(requests.flatMap(({ jobs }) => jobs));
    const results = await calling.catch(() => undefined);
    let next = 0;
    for (const { jobs, resolve } of requests) {
      resolve(results?.slice(next, (next += jobs.length)) ?? calling);
    }
  }
}

/** What this process reports about its handlers. It contains no key and no payload. */
import { truncate } from "../checks";
import { typeOf } from "../event-type";
import type { Job } from "./job";
import type { Source } from "./source";

/** The limits of `inbox_run_report`. */
const MAX_TYPES = 100;
const MAX_OLDEST = 3;
const MAX_REPORT_BYTES = 32_768;
const MAX_NAME_BYTES = 255;

interface Totals {
  readonly topic: string;
  readonly type: string;
  applied: number;
  failed: number;
  total_ms: number;
  max_ms: number;
}

/** @internal */
export class Activity {
  /** When each running attempt began. The oldest comes first. */
  readonly running = new Map<Job[], number>();
  private readonly totals = new Map<string, Totals>();

  constructor(
    private readonly workers: number,
    private readonly source: Source | undefined,
    private readonly topics: readonly string[],
  ) {}

  /** Divides the time of one call of the handler among its messages. */
  count(jobs: Job[], outcome: "applied" | "failed", ms: number): void {
    let totals: Totals | undefined;
    for (const job of jobs) {
      const isSame = totals?.topic === job.message.topic && totals.type === typeOf(job.message);
      if (!isSame) totals = this.totalsOf(job);
      if (totals === undefined) continue;
      totals[outcome]++;
      totals.total_ms += ms / jobs.length;
      totals.max_ms = Math.max(totals.max_ms, ms / jobs.length);
    }
  }

  /** Returns the argument of `inbox_run_report`. */
  report(sequence: number | null): string {
    const { workers, source, running } = this;
    const report = {
      source: source ? (source.kind ?? "other") : "inbox",
      // A part of the list would cause warnings about the other topics.
      topics: asciiJson(this.topics).length < MAX_REPORT_BYTES / 2 ? this.topics : [],
      start: source?.kind === "kafka" ? (source.start ?? "beginning") : null,
      workers,
      running: running.size,
      oldest: [...running].slice(0, MAX_OLDEST).map(([jobs, since]) => {
        const first = jobs[0] as Job;
        return { id: first.message.id, type: storedType(first), ms: performance.now() - since };
      }),
      sequence,
      types: [...this.totals.values()],
    };
    while (asciiJson(report).length > MAX_REPORT_BYTES) report.types.pop();
    return asciiJson(report);
  }

  private totalsOf(job: Job): Totals | undefined {
    const name = `${job.message.topic}\n${typeOf(job.message)}`;
    let totals = this.totals.get(name);
    if (totals === undefined && this.totals.size < MAX_TYPES) {
      const topic = truncate(job.message.topic, MAX_NAME_BYTES);
      totals = { topic, type: storedType(job), applied: 0, failed: 0, total_ms: 0, max_ms: 0 };
      this.totals.set(name, totals);
    }
    return totals;
  }
}

export function storedType({ message }: Job): string {
  return truncate(typeOf(message), MAX_NAME_BYTES);
}

/** Returns JSON with whole numbers, which no character set changes. */
function asciiJson(value: unknown): string {
  return JSON.stringify(value, (_, one: unknown) =>
    typeof one === "number" ? Math.round(one) : one,
  ).replace(/[^ -~]/g, (found) => `\\u${found.charCodeAt(0).toString(16).padStart(4, "0")}`);
}

/** How much of the queue a process may hold: about what its workers can start soon. */

/** A process fetches this much work ahead. */
const HORIZON_MS = 250;
const MAX_SAMPLE_MS = 1000;
const SAMPLE_WEIGHT = 1 / 8;
/** Fast handlers need this many rows to make a fetch worth its cost. */
const FAST_CAPACITY = 256;
/** The most rows that one fetch returns. */
const MAX_ROWS = 4096;

export class Window {
  /** The moving average of the time that a worker spends on a batch. */
  private durationMs: number | undefined;

  constructor(
    private readonly workers: number,
    private readonly batchSize: number,
  ) {}

  /** The number of jobs to hold, including the running ones. */
  get capacity(): number {
    const slots = this.workers * this.batchSize;
    return Math.min(slots * this.turns, Math.max(FAST_CAPACITY, 2 * slots), this.maxCapacity);
  }

  /** The most jobs to fetch of one lane. */
  get laneRows(): number {
    return Math.min(this.batchSize * this.turns, MAX_ROWS);
  }

  /** Returns how many rows to ask for. No held job can start on the `idle` workers. */
  room(held: number, idle: number): number {
    const { capacity } = this;
    const free = idle > 0 || held * 2 <= capacity ? capacity - held : 0;
    const forIdle = Math.max(idle * this.batchSize, Math.min(idle * this.laneRows, capacity >> 1));
    return Math.max(0, Math.min(Math.max(free, forIdle), 2 * this.maxCapacity - held, MAX_ROWS));
  }

  record(ms: number): void {
    const sample = Math.min(ms, MAX_SAMPLE_MS);
    const average = this.durationMs ?? sample;
    this.durationMs = average + (sample - average) * SAMPLE_WEIGHT;
  }

  /** Discards an average that has proved too low. */
  reset(): void {
    this.durationMs = undefined;
  }

  private get turns(): number {
    return 1 + Math.floor(HORIZON_MS / (this.durationMs ?? Infinity));
  }

  private get maxCapacity(): number {
    return Math.max(MAX_ROWS, this.workers);
  }
}

import { type Context, inTime, reason } from "./state";
import type { HeartbeatEvent, Progress } from "./store";
import { Alarm } from "./waiting";
import type { Workers } from "./scheduler";

/** Tells the database how this process is doing. @internal */
export class Reports<Tx> {
  private readonly alarm = new Alarm();
  private started = false;
  /** Deleted records that no heartbeat has carried yet. */
  private lost = 0;
  private finished = 0;

  constructor(
    private readonly context: Context<Tx>,
    private readonly workers: Workers<Tx>,
  ) {}

  addLost(count: number): void {
    this.context.metrics.count("offsets_lost", count);
    this.lost += count;
    this.alarm.ring();
  }

  /** Returns whether the start is recorded. */
  async start(): Promise<boolean> {
    return (this.started = await this.send("start"));
  }

  async keepReporting(): Promise<void> {
    const { settings, status, stopping } = this.context;
    while (!stopping.aborted) {
      const { finished } = this.workers;
      const progressed = status.fetched && (finished > this.finished || this.workers.isIdle());
      if (await this.send(progressed ? "progress" : "alive")) this.finished = finished;
      await this.alarm.wait(settings.reportIntervalMs, stopping);
    }
  }

  /** Makes the next report at once. */
  hurry(): void {
    this.alarm.ring();
  }

  async stop(): Promise<void> {
    if (this.started) await this.send("stop");
  }

  private async send(event: HeartbeatEvent): Promise<boolean> {
    const { settings, status, store } = this.context;
    const { lost } = this;
    try {
      status.careful = await inTime(store.report(event, lost, this.progress()));
      this.lost -= lost;
      return true;
    } catch (error) {
      settings.logger.warn(`cannot report progress: ${reason(error)}`);
      return false;
    }
  }

  /** A process that has not fetched cannot know that nothing waits. */
  private progress(): Progress | undefined {
    const { fetched, brokerUnavailableSince, lag } = this.context.status;
    if (!fetched) return undefined;
    return { waitsSince: this.workers.oldest() ?? brokerUnavailableSince, waiting: lag?.() };
  }
}

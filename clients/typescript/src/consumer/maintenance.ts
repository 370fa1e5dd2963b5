import { type HeartbeatEvent, type Progress, type Response, sendHeartbeat } from "./heartbeat";
import type { Scheduler } from "./scheduler";
import type { State } from "./state";
import { Signal, sleep } from "./waiting";

const PRUNE_INTERVAL_MS = 3_600_000;
/** The longest time between the reports of a paused consumer, and so until it resumes. */
const PAUSED_INTERVAL_MS = 2000;

/** Sends this process's heartbeats and progress reports, and prunes the inbox. @internal */
export class Maintenance<Tx> {
  private readonly signal: Signal;
  private started = false;
  /** Deleted records that no heartbeat has carried yet. */
  private lost = 0;
  private finished = 0;
  private sequence: number | null = null;
  private warnings: string[] = [];

  constructor(
    private readonly state: State<Tx>,
    private readonly scheduler: Scheduler<Tx>,
  ) {
    this.signal = new Signal(state.stopping, state.drained);
  }

  reportLoss(count: number): void {
    this.state.metrics.count("offsets_lost", count);
    this.lost += count;
    this.signal.set();
  }

  /** Returns whether the start is recorded. */
  async start(): Promise<boolean> {
    return (this.started = await this.send("start"));
  }

  async keepReporting(): Promise<void> {
    const { settings, status, stopping, drained } = this.state;
    while (this.started && !drained.aborted) {
      const { finished } = this.scheduler;
      const isIdle = status.paused || this.scheduler.isIdle();
      const progressed = status.fetched && (finished > this.finished || isIdle);
      const event = progressed ? "progress" : "alive";
      if (await this.send(stopping.aborted ? "stopping" : event)) this.finished = finished;
      const limit = status.paused ? PAUSED_INTERVAL_MS : Infinity;
      await this.signal.wait(Math.min(settings.reportIntervalMs, limit));
    }
  }

  async keepPruning(): Promise<void> {
    const { settings, stopping, store } = this.state;
    const { inboxRetentionMs } = settings;
    while (inboxRetentionMs !== undefined && !stopping.aborted) {
      try {
        if (await store.prune(inboxRetentionMs)) continue;
      } catch (error) {
        this.state.warn("cannot prune the inbox", error);
      }
      await sleep(PRUNE_INTERVAL_MS, stopping);
    }
  }

  /** Makes the next report at once. */
  reportSoon(): void {
    this.signal.set();
  }

  async stop(): Promise<void> {
    if (this.started) await this.send("stop");
  }

  private async send(event: HeartbeatEvent): Promise<boolean> {
    const { activity, store } = this.state;
    const { lost } = this;
    try {
      const heartbeat = {
        event,
        lost,
        progress: this.progress(),
        report: activity.report(this.sequence),
      };
      this.receive(await this.state.inTime(sendHeartbeat(store, heartbeat)));
      this.lost -= lost;
      return true;
    } catch (error) {
      this.state.warn("cannot report progress", error);
      return false;
    }
  }

  private receive({ careful, paused = false, sequence = null, warnings = [] }: Response): void {
    const { status, settings, poll } = this.state;
    status.careful = careful;
    this.sequence = sequence;
    for (const text of warnings) {
      if (!this.warnings.includes(text)) settings.logger.warnVerbatim(text);
    }
    this.warnings = warnings;
    if (paused === status.paused) return;
    status.paused = paused;
    settings.logger.paused(paused);
    this.state.fetchDue = true;
    poll.set();
  }

  /** A process that has not fetched cannot know that nothing waits. */
  private progress(): Progress | undefined {
    const { fetched, brokerUnavailableSince, incompleteSince, lag } = this.state.status;
    if (!fetched) return undefined;
    const waitsSince = this.scheduler.oldest() ?? brokerUnavailableSince ?? incompleteSince;
    return { waitsSince, waiting: lag?.() };
  }
}

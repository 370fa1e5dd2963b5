import { rootMessage, SetupError } from "../errors";
import type { Status } from "./health";
import { Metrics } from "./metrics";
import type { Settings } from "./options";
import { Store } from "./store";
import { Signal, controller, MAX_DELAY_MS, TIMED_OUT, within } from "./waiting";

const DATABASE_TIMEOUT_MS = 10_000;
const UNAVAILABLE_LOG_INTERVAL_MS = 10_000;
/** The regular poll finds the retries that get no timer. */
const MAX_RETRY_TIMERS = 1000;

/** What the parts of one running consumer share. @internal */
export class State<Tx> {
  readonly store: Store<Tx>;
  readonly metrics: Metrics;
  /** Wakes the loop that reads the queue and waits for the end of an outage. */
  readonly poll = new Signal();
  /** The errors that have ended the consumer. */
  readonly errors: unknown[] = [];
  private readonly stopper = controller();
  readonly stopping = this.stopper.signal;
  private warning = "";
  private unavailableLoggedAt = -Infinity;
  private retryTimers = 0;

  constructor(
    readonly settings: Settings<Tx>,
    readonly status: Status,
  ) {
    this.store = new Store(settings);
    this.metrics = new Metrics(settings.name);
  }

  stop(): void {
    this.stopper.abort();
  }

  readonly fail = (error: unknown): void => {
    this.errors.push(error);
    this.stop();
  };

  /** Reads the queue when a retry is due. A consumer without a broker does so often enough. */
  pollAfter(ms: number): void {
    if (!this.settings.source || ms > MAX_DELAY_MS || this.retryTimers >= MAX_RETRY_TIMERS) return;
    this.retryTimers++;
    setTimeout(() => {
      this.retryTimers--;
      this.poll.set();
    }, ms).unref();
  }

  logUnavailable(error: string): void {
    const now = performance.now();
    if (now - this.unavailableLoggedAt < UNAVAILABLE_LOG_INTERVAL_MS) return;
    this.unavailableLoggedAt = now;
    this.settings.logger.warn(
      `the handler reported that a service is unavailable: ${error}. No retry attempt is used`,
    );
  }

  /** Returns whether the database works. Rejects if the schema or a privilege is missing. */
  async probe(): Promise<boolean> {
    const { settings, status, store } = this;
    try {
      // The store discards the connection of a failed call.
      const warning = await inTime(store.check().catch(() => store.check()));
      if (warning !== "" && warning !== this.warning) settings.logger.warn(warning);
      this.warning = warning;
      status.databaseAvailable = true;
    } catch (error) {
      if (error instanceof SetupError) throw error;
      if (status.databaseAvailable) this.metrics.count("inbox_outages");
      status.databaseAvailable = false;
      settings.logger.warn(`database unavailable: ${reason(error)}. No retry attempt is used`);
    }
    return status.databaseAvailable;
  }
}

/** Rejects if a call to the database gets no response. */
export async function inTime<T>(call: Promise<T>): Promise<T> {
  const result = await within(DATABASE_TIMEOUT_MS, call, false);
  if (result === TIMED_OUT) throw new Error(`no response within ${DATABASE_TIMEOUT_MS / 1000} s`);
  return result;
}

export function reason(error: unknown): string {
  return error instanceof SetupError ? error.message : rootMessage(error);
}

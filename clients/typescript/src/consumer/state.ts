import { isOutOfConnections, rootMessage, SetupError } from "../errors";
import { Activity } from "./activity";
import { Completer } from "./completer";
import { Connections, NoResponseError } from "./connections";
import type { Status } from "./health";
import { Metrics } from "./metrics";
import type { Settings } from "./options";
import { Store } from "./store";
import { Signal, controller, MAX_DELAY_MS, TIMED_OUT, within } from "./waiting";

const DATABASE_TIMEOUT_MS = 10_000;
/** A call that takes this long may be waiting for a connection. */
const SLOW_CALL_MS = 5000;
/** The regular poll finds the retries that get no timer. */
const MAX_RETRY_TIMERS = 1000;
const NO_ATTEMPT = ". No retry attempt is used";

/** What the parts of one running consumer share. @internal */
export class State<Tx> {
  readonly store: Store<Tx>;
  readonly activity: Activity;
  readonly metrics: Metrics;
  readonly connections: Connections<Tx>;
  readonly completer: Completer<Tx>;
  /** The errors that have ended the consumer. */
  readonly errors: unknown[] = [];
  private readonly stopper = controller();
  readonly stopping = this.stopper.signal;
  private readonly drainer = controller();
  /** Aborts after `stopping`, when the workers have finished or were abandoned. */
  readonly drained = this.drainer.signal;
  /** Wakes the loop that reads the queue and waits for the end of an outage. */
  readonly poll = new Signal(this.stopping, this.drained);
  /** Whether to fetch as soon as there is room. */
  fetchDue = false;
  /** Like `fetchDue`, for frequent causes. Such fetches keep a minimum interval. */
  woken = false;
  private warning = "";
  private retryTimers = 0;

  constructor(
    readonly settings: Settings<Tx>,
    readonly status: Status,
  ) {
    this.store = new Store(settings);
    this.activity = new Activity(settings.workers, settings.source, settings.topics);
    this.metrics = new Metrics(settings.name);
    this.connections = new Connections(settings);
    this.completer = new Completer(this.store, this.connections);
  }

  stop(): void {
    this.stopper.abort();
  }

  markDrained(): void {
    this.drainer.abort();
  }

  readonly fail = (error: unknown): void => {
    this.errors.push(error);
    this.stop();
  };

  /** Reads the queue when a retry is due. */
  pollAfter(ms: number): void {
    if (ms > MAX_DELAY_MS || this.retryTimers >= MAX_RETRY_TIMERS) return;
    this.retryTimers++;
    setTimeout(() => {
      this.retryTimers--;
      if (this.settings.source) this.fetchDue = true;
      else this.woken = true;
      this.poll.set();
    }, ms).unref();
  }

  fetchSoon(): void {
    if (!this.fetchDue) this.poll.set();
    this.fetchDue = true;
  }

  /** Returns whether the database works. Rejects if the schema or a privilege is missing. */
  async probe(): Promise<boolean> {
    const { settings, status, store } = this;
    try {
      // The store discards the connection of a failed call.
      const warning = await this.inTime(store.check().catch(() => store.check()));
      if (warning !== "" && warning !== this.warning) settings.logger.warn(warning);
      this.warning = warning;
      status.databaseAvailable = true;
    } catch (error) {
      if (error instanceof SetupError) throw error;
      if (status.databaseAvailable) this.metrics.count("inbox_outages");
      status.databaseAvailable = false;
      this.warn("database unavailable", error, NO_ATTEMPT);
    }
    return status.databaseAvailable;
  }

  /** Like `probe`, for a worker. Hundreds of them need not each find the same outage. */
  databaseWorks(): Promise<boolean> {
    return this.connections.use(async () => this.status.databaseAvailable && (await this.probe()));
  }

  /** Frees the listener's connection if this error shows that another one needs its slot. */
  noticeRefusal(error: unknown): void {
    if (isOutOfConnections(error)) this.settings.listener?.giveWay();
  }

  /** Reports a worker's error that no handler has caused. */
  async inboxFailed(error: unknown): Promise<void> {
    this.noticeRefusal(error);
    if (this.connections.reportExhaustion(error)) return;
    if (await this.databaseWorks()) this.warn("cannot use the inbox", error, NO_ATTEMPT);
  }

  /** Logs a failed call to the database, or the exhausted pool that has caused it. */
  warn(problem: string, error: unknown, suffix = ""): void {
    this.noticeRefusal(error);
    if (this.connections.reportExhaustion(error)) return;
    const reason = error instanceof SetupError ? error.message : rootMessage(error);
    this.settings.logger.warn(`${problem}: ${reason}${suffix}`);
  }

  /** Rejects if a call to the database gets no response. */
  async inTime<T>(call: Promise<T>): Promise<T> {
    let result = await within(SLOW_CALL_MS, call, false);
    if (result !== TIMED_OUT) return result;
    const { listener } = this.settings;
    const isExplained = this.connections.reportExhaustion(noResponse(SLOW_CALL_MS));
    // A pooler in session mode denies nothing, but lets a client wait for the listener's slot.
    if (!isExplained && listener?.isProxied) listener.giveWay();
    result = await within(DATABASE_TIMEOUT_MS - SLOW_CALL_MS, call, false);
    if (result === TIMED_OUT) throw noResponse(DATABASE_TIMEOUT_MS);
    return result;
  }
}

function noResponse(ms: number): Error {
  return new NoResponseError(`no response within ${ms / 1000} s`);
}

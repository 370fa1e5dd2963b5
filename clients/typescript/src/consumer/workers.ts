import { describe, PermanentError, rootMessage, SetupError } from "../errors";
import { forAttempt } from "./message";
import type { Settings } from "./options";
import type { Delivery } from "./source";
import { attempt, deadLetter } from "./store";
import { backoff, outageBackoff, sleep } from "./waiting";

/** The message was not finished, because of a shutdown or a lost partition or channel. */
const ABANDONED = Symbol("abandoned");

/**
 * Applies messages, one at a time for each key and at most `workers` at once. A message that waits
 * for a retry holds up its key but no worker. The sources bound the number of messages.
 */
export class Workers<Tx> {
  /** The last submitted message of each key. The next message of that key waits for it. */
  private readonly tails = new Map<string, Promise<void>>();
  private readonly unfinished = new Map<Delivery, Promise<void>>();
  private readonly waitingForWorker: (() => void)[] = [];
  private busy = 0;

  constructor(
    private readonly settings: Settings<Tx>,
    private readonly stopping: AbortSignal,
    /** Must abort `stopping`, or later messages would overtake the one that failed. */
    private readonly fail: (error: unknown) => void,
  ) {}

  submit(delivery: Delivery): void {
    const key = delivery.message.key?.toString("latin1");
    const previous = key === undefined ? undefined : this.tails.get(key);
    const done: Promise<void> = (previous ?? Promise.resolve())
      .then(() => this.process(delivery))
      .catch(this.fail)
      .finally(() => {
        this.unfinished.delete(delivery);
        if (key !== undefined && this.tails.get(key) === done) this.tails.delete(key);
      });
    this.unfinished.set(delivery, done);
    if (key !== undefined) this.tails.set(key, done);
  }

  /** Returns the enqueue time of the oldest unfinished message. */
  oldest(): Date | undefined {
    let oldest: Date | undefined;
    for (const { message } of this.unfinished.keys()) {
      if (oldest === undefined || message.time < oldest) oldest = message.time;
    }
    return oldest;
  }

  async idle(): Promise<void> {
    await Promise.all(this.unfinished.values());
  }

  private async process(delivery: Delivery): Promise<void> {
    const { settings } = this;
    const { message } = delivery;
    for (let number = 1; ; number++) {
      const failure = await this.onWorker(delivery, () =>
        attempt(settings, forAttempt(message, number)),
      );
      if (failure === ABANDONED) return;
      if (failure === undefined) break;
      const { error } = failure;
      const failed = `message ${message.id} failed on attempt ${number}`;
      if (error instanceof PermanentError || number >= settings.maxAttempts) {
        const stored = await this.onWorker(delivery, () =>
          deadLetter(settings, delivery, number, error),
        );
        if (stored === ABANDONED) return;
        settings.logger.error(`${failed} and was dead-lettered: ${describe(error)}`);
        break;
      }
      settings.logger.warn(`${failed} and will be retried: ${describe(error)}`);
      const delay = backoff(number, settings.initialBackoffMs, settings.maxBackoffMs);
      await sleep(delay, this.stopping, delivery.revoked);
    }
    delivery.acknowledge();
  }

  /** Repeats `work` through an outage. It keeps its worker, which limits the reconnect rate. */
  private async onWorker<T>(
    { revoked }: Delivery,
    work: () => Promise<T>,
  ): Promise<T | typeof ABANDONED> {
    if (this.busy < this.settings.workers) this.busy++;
    else await new Promise<void>((resolve) => this.waitingForWorker.push(resolve));
    try {
      for (let failures = 1; !this.stopping.aborted && !revoked.aborted; failures++) {
        try {
          return await work();
        } catch (error) {
          if (error instanceof SetupError) throw error;
          this.settings.logger.warn(
            `database unavailable: ${rootMessage(error)}. No retry attempt is used`,
          );
          await sleep(outageBackoff(failures), this.stopping, revoked);
        }
      }
      return ABANDONED;
    } finally {
      const next = this.waitingForWorker.shift();
      if (next) next();
      else this.busy--;
    }
  }
}

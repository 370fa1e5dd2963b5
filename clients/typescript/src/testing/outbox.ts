/** Delivers a store's messages to handlers, against a virtual clock. */
import { checkChoice, checkFunction, checkInteger, checkText, rejectUnknown } from "../checks";
import { Cancellation } from "../consumer/cancellation";
import { type Delivery, type Ending, OpenDelivery } from "../consumer/delivery";
import type { Handler } from "../consumer/handlers";
import { processLog } from "../consumer/log";
import { type BatchHandler, forOne } from "../consumer/options";
import { postpones } from "../errors";
import { runAsHandler } from "../handling";
import type { EnqueuedMessage, StoredMessage } from "../recorder";
import { received } from "./message";
import type { Store } from "./store";

const MAX_DELIVERIES = 10_000;
const BATCH_SIZE = 256;
const CRASH = new Error("a simulated crash before the commit");

export interface DrainOptions {
  /** Runs each handler, rolls it back as after a crash, and runs it again. Default: false. */
  twice?: boolean | undefined;
}

interface NonTransactional {
  transactional: false;
}

interface Subscriber<Tx> {
  readonly handler: BatchHandler<Tx | Delivery<Tx>>;
  readonly transactional: boolean;
  readonly batchSize: number;
  readonly topics: readonly string[];
  /** Message IDs. */
  readonly delivered: Set<string>;
  readonly failures: Map<string, number>;
}

interface Entry extends StoredMessage {
  /** The total advance when the message was first read. It is added to the message's times. */
  readonly advancedMs: number;
}

/** What `TestOutbox` and `FakeOutbox` share. `Tx` is the transaction that handlers receive. */
export class InProcessOutbox<Tx> {
  readonly #store: Store<Tx>;
  readonly #firstSeq: bigint;
  readonly #subscribers: Subscriber<Tx>[] = [];
  #entries: Entry[] = [];
  #advancedMs = 0;

  protected constructor(store: Store<Tx>, afterSeq: bigint) {
    this.#store = store;
    this.#firstSeq = afterSeq;
  }

  /** Makes `drain` deliver each message of these topics to a handler without a transaction. */
  subscribe(handler: Handler<Delivery<Tx>>, options: NonTransactional, ...topics: string[]): this;
  /** Makes `drain` deliver each message of these topics to `handler`. */
  subscribe(handler: Handler<Tx>, ...topics: string[]): this;
  subscribe(handler: Handler<never>, ...rest: unknown[]): this {
    return this.#add(forOne(checkFunction("handler", handler)), 1, rest);
  }

  /** Like `subscribe`, for a batch handler without a transaction. */
  subscribeBatch(
    handler: BatchHandler<Delivery<Tx>>,
    options: NonTransactional,
    ...topics: string[]
  ): this;
  /** Like `subscribe`, for a batch handler. It receives up to 256 messages that are due. */
  subscribeBatch(handler: BatchHandler<Tx>, ...topics: string[]): this;
  subscribeBatch(handler: BatchHandler<never>, ...rest: unknown[]): this {
    return this.#add(checkFunction("handler", handler), BATCH_SIZE, rest);
  }

  /** Returns the messages so far, oldest first, including those that were delivered. */
  async enqueued(): Promise<EnqueuedMessage[]> {
    await this.#readAll();
    return this.#entries.map(({ message }) => message);
  }

  /**
   * Fires due timers and delivers due messages, until none is left. Returns the number of
   * deliveries. A handler's error is rethrown, and its message stays for the next call.
   *
   * `UnavailableError` and `RetryAfterError` are rethrown too, but use no attempt and delay
   * nothing. A second message with the same ID is skipped, as by the inbox. A drain fails after
   * 10,000 deliveries.
   *
   * Of a handler without a transaction, `twice` rolls back only the first closing transaction,
   * which then rejects. An error after its commit is rethrown, but the message stays applied.
   */
  async drain({ twice = false, ...rest }: DrainOptions = {}): Promise<number> {
    rejectUnknown(rest);
    await this.#readAll();
    let waiting = [...this.#entries];
    let deliveries = 0;
    for (;;) {
      for (const name of await this.#store.dueTimers()) await this.#store.fire(name, {});
      waiting = waiting.concat(await this.#readNew());
      const now = await this.#now();
      const due = waiting.filter((entry) => isDue(entry, now));
      waiting = waiting.filter((entry) => !isDue(entry, now));
      if (due.length === 0) return deliveries;
      for (const [subscriber, batch] of this.#batches(due)) {
        if (deliveries >= MAX_DELIVERIES) {
          throw new Error(
            "drain stopped after 10,000 deliveries, because handlers keep enqueueing. " +
              "Hint: look for a handler that enqueues to its own topic",
          );
        }
        await this.#deliver(subscriber, batch, twice);
        deliveries += batch.length;
      }
    }
  }

  /**
   * Moves time forward for delays, expiry, timers and dedup windows. It delivers nothing.
   *
   * It changes no clock, so a time that your code computes afterwards is still relative to the real
   * one.
   */
  async advance(ms: number): Promise<void> {
    checkInteger("ms", ms, 0, Number.MAX_SAFE_INTEGER);
    await this.#readAll();
    await this.#store.shift(ms);
    this.#advancedMs += ms;
  }

  /** Enqueues a waiting timer's message now. A recurring timer fires only this way, and stays. */
  async fireTimer(name: string): Promise<void> {
    checkText("name", name);
    const time = new Date(await this.#now()).toISOString().replace(/\.\d+/, "");
    if (!(await this.#store.fire(name, { "outbox-occurrence": time }))) {
      throw new Error(`no timer "${name}" is waiting. Hint: it may have fired or been canceled`);
    }
  }

  /** Deletes all messages, timers, dedup keys and inbox entries. Subscribers stay. */
  async reset(): Promise<void> {
    await this.#store.clear();
    this.#entries = [];
    this.#advancedMs = 0;
    for (const { delivered, failures } of this.#subscribers) {
      delivered.clear();
      failures.clear();
    }
  }

  #add(given: BatchHandler<never>, batchSize: number, rest: unknown[]): this {
    const options = "transactional" in (Object(rest[0]) as object) ? rest.shift() : {};
    const { transactional = true, ...unknown } = options as { transactional?: boolean };
    rejectUnknown(unknown);
    checkChoice("transactional", transactional, true, false);
    const topics = rest.map((topic) => checkText("topic", topic));
    if (topics.length === 0) {
      throw new TypeError('subscribe needs a topic. Hint: call subscribe(handler, "orders")');
    }
    const handler = given as Subscriber<Tx>["handler"];
    const memory = { delivered: new Set<string>(), failures: new Map<string, number>() };
    this.#subscribers.push({ handler, transactional, batchSize, topics, ...memory });
    return this;
  }

  async #now(): Promise<number> {
    return (await this.#store.now()) + this.#advancedMs;
  }

  /** Since the last call, a message may have been rolled back, or committed out of order. */
  async #readAll(): Promise<void> {
    const known = new Map(this.#entries.map((entry) => [entry.seq, entry]));
    this.#entries = (await this.#store.read(this.#firstSeq)).map(
      (stored) => known.get(stored.seq) ?? { ...stored, advancedMs: this.#advancedMs },
    );
  }

  async #readNew(): Promise<Entry[]> {
    const stored = await this.#store.read(this.#entries.at(-1)?.seq ?? this.#firstSeq);
    const added = stored.map((each) => ({ ...each, advancedMs: this.#advancedMs }));
    for (const entry of added) this.#entries.push(entry);
    return added;
  }

  /** Yields each batch after the one before it has been delivered. */
  *#batches(due: Entry[]): Generator<[Subscriber<Tx>, Entry[]]> {
    for (const [first, entry] of due.entries()) {
      for (const subscriber of this.#subscribers) {
        const wants = ({ message }: Entry): boolean =>
          subscriber.topics.includes(message.topic) && !subscriber.delivered.has(message.id);
        if (!wants(entry)) continue;
        const batch = new Map<string, Entry>();
        for (let n = first; n < due.length && batch.size < subscriber.batchSize; n++) {
          const next = due[n] as Entry;
          if (wants(next) && !batch.has(next.message.id)) batch.set(next.message.id, next);
        }
        yield [subscriber, [...batch.values()]];
      }
    }
  }

  async #deliver(subscriber: Subscriber<Tx>, batch: Entry[], twice: boolean): Promise<void> {
    const { handler, transactional, delivered, failures } = subscriber;
    const attemptOf = (id: string): number => (failures.get(id) ?? 0) + 1;
    const run = async (tx: Tx | Delivery<Tx>): Promise<void> => {
      const messages = batch.map(({ message, createdAt, advancedMs }) =>
        received(message, createdAt + advancedMs, attemptOf(message.id)),
      );
      const handling = { messages, tx: transactional ? tx : undefined, log: processLog };
      await runAsHandler(handling, () => handler([...messages], tx));
    };
    const rehearsal = twice ? await this.#attempt(subscriber, run, true) : undefined;
    const { committed, thrown } = rehearsal?.thrown
      ? rehearsal
      : await this.#attempt(subscriber, run, false);
    for (const { message } of batch) {
      if (committed || !thrown) delivered.add(message.id);
      else if (!postpones(thrown.error)) failures.set(message.id, attemptOf(message.id));
    }
    if (thrown) throw thrown.error;
  }

  /** With `crash`, the transaction rolls back instead of committing, which is no error. */
  async #attempt(
    { transactional }: Subscriber<Tx>,
    run: (tx: Tx | Delivery<Tx>) => Promise<void>,
    crash: boolean,
  ): Promise<Ending> {
    let crashed = false as boolean;
    const delivery = new OpenDelivery<Tx>(new Cancellation(), (work) =>
      this.#store.isolated(async (tx) => {
        await work(tx);
        crashed = crash;
        if (crash) throw CRASH;
      }),
    );
    const ending = await delivery.passTo(transactional ? () => delivery.transaction(run) : run);
    return crashed ? { committed: false } : ending;
  }
}

function isDue({ message: { deliverAfter, expiresAt }, advancedMs }: Entry, now: number): boolean {
  const hasPassed = (time: Date): boolean => time.getTime() + advancedMs <= now;
  return (!deliverAfter || hasPassed(deliverAfter)) && !(expiresAt && hasPassed(expiresAt));
}

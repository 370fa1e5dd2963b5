/** The fake's messages, timers, dedup keys and inbox. */
import { AsyncLocalStorage } from "node:async_hooks";
import type { Database } from "../database";
import type { Fake } from "../fake-switch";
import { uuid7 } from "../mysql";
import type { EncodedMessage } from "../outgoing";
import type { EnqueuedMessage, StoredMessage } from "../recorder";
import type { EncodedTimer } from "../timers";
import { enqueued } from "./message";
import type { Store } from "./store";

export interface FakeOptions<Tx> {
  /** `drain` runs each handler in a transaction of this database, such as Knex on SQLite. */
  database?: Database<Tx> | undefined;
  /** Handlers, `applyOnce` and `database(...).transaction` receive this, and open no connection. */
  tx?: Tx | undefined;
}

interface Timer {
  readonly message: EncodedTimer & { id: string };
  readonly fireAt: number;
  readonly since: number;
}

export class MemoryStore<Tx> implements Store<Tx>, Fake {
  /** By seq, which counts from 1. */
  private readonly messages = new Map<number, StoredMessage>();
  private readonly timers = new Map<string, Timer>();
  private readonly dedup = new Map<string, { id: string; until: number }>();
  private readonly inbox = new Map<string, true>();
  private seq = 0;
  /** How to undo the writes of the current transaction. Several may run concurrently. */
  private readonly undo = new AsyncLocalStorage<(() => void)[]>();

  constructor(private readonly options: FakeOptions<Tx>) {}

  enqueue(encoded: EncodedMessage): string {
    const [seq, createdAt] = [++this.seq, Date.now()];
    const message = enqueued(encoded, createdAt);
    this.write(this.messages, seq, { seq: BigInt(seq), createdAt, message });
    return message.id;
  }

  enqueueOnce(message: EncodedMessage, key: string, windowMs: number): string {
    const name = `${message.topic} ${key}`;
    const holder = this.dedup.get(name);
    if (holder && holder.until > Date.now()) return holder.id;
    const id = this.enqueue(message);
    this.write(this.dedup, name, { id, until: Date.now() + windowMs });
    return id;
  }

  setTimer(timer: EncodedTimer): string {
    const now = Date.now();
    const old = this.timers.get(timer.name);
    const kept = old && schedule(old.message) === schedule(timer) ? old : undefined;
    const since = kept?.since ?? now;
    const asked = timer.fire_at === null ? now + (timer.after_ms ?? 0) : Date.parse(timer.fire_at);
    const fireAt = Math.min(asked, since + (timer.max_wait_ms ?? Infinity));
    const id = (timer.cron === null ? null : kept?.message.id) ?? timer.id ?? uuid7();
    this.write(this.timers, timer.name, { message: { ...timer, id }, fireAt, since });
    return id;
  }

  cancelTimer(name: string): boolean {
    const existed = this.timers.has(name);
    this.write(this.timers, name, undefined);
    return existed;
  }

  accept(consumer: string, id: string): boolean {
    if (this.inbox.has(id + consumer)) return false;
    this.write(this.inbox, id + consumer, true);
    return true;
  }

  lastSeq(): bigint {
    return BigInt(this.seq);
  }

  messagesAfter(seq: bigint): EnqueuedMessage[] {
    return this.after(seq).map(({ message }) => message);
  }

  timerNamed(name: string): EnqueuedMessage | undefined {
    const timer = this.timers.get(name);
    return timer && enqueued({ ...timer.message, delay_ms: 0 }, timer.fireAt);
  }

  async atomically<T>(work: () => Promise<T>): Promise<T> {
    const steps: (() => void)[] = [];
    try {
      const result = await this.undo.run(steps, work);
      for (const step of steps) this.undo.getStore()?.push(step);
      return result;
    } catch (error) {
      for (const step of steps.reverse()) step();
      throw error;
    }
  }

  transaction<Handle, T>(
    begin: (work: (tx: Handle) => Promise<T>) => Promise<T>,
    work: (tx: Handle) => Promise<T>,
  ): Promise<T> {
    const { tx } = this.options;
    return this.atomically(() => (tx === undefined ? begin(work) : work(tx as Handle)));
  }

  isolated(work: (tx: Tx) => Promise<void>): Promise<void> {
    const { database, tx } = this.options;
    return this.atomically(() => database?.transaction(work) ?? work(tx as Tx));
  }

  now(): Promise<number> {
    return Promise.resolve(Date.now());
  }

  read(afterSeq: bigint): Promise<StoredMessage[]> {
    return Promise.resolve(this.after(afterSeq));
  }

  dueTimers(): Promise<string[]> {
    const due = [...this.timers.values()]
      .filter(({ message, fireAt }) => message.cron === null && fireAt <= Date.now())
      .sort((a, b) => a.fireAt - b.fireAt);
    return Promise.resolve(due.map(({ message }) => message.name));
  }

  fire(name: string, occurrence: Readonly<Record<string, string>>): Promise<boolean> {
    const message = this.timers.get(name)?.message;
    if (message?.cron === null) {
      this.cancelTimer(name);
      this.enqueue(message);
    } else if (message) {
      this.enqueue({ ...message, id: null, headers: { ...message.headers, ...occurrence } });
    }
    return Promise.resolve(message !== undefined);
  }

  shift(ms: number): Promise<void> {
    for (const [name, { message, fireAt, since }] of this.timers) {
      this.timers.set(name, { message, fireAt: fireAt - ms, since: since - ms });
    }
    for (const [name, { id, until }] of this.dedup) this.dedup.set(name, { id, until: until - ms });
    return Promise.resolve();
  }

  clear(): Promise<void> {
    for (const table of [this.messages, this.timers, this.dedup, this.inbox]) table.clear();
    return Promise.resolve();
  }

  private after(seq: bigint): StoredMessage[] {
    const found = [];
    for (let n = Number(seq) + 1; n <= this.seq; n++) found.push(this.messages.get(n));
    return found.filter((stored) => stored !== undefined);
  }

  /** `undefined` deletes the row. */
  private write<K, V>(table: Map<K, V>, key: K, row: V | undefined): void {
    const put = (value: V | undefined): unknown =>
      value === undefined ? table.delete(key) : table.set(key, value);
    const before = table.get(key);
    this.undo.getStore()?.push(() => put(before));
    put(row);
  }
}

function schedule({ cron, time_zone }: EncodedTimer): string {
  return JSON.stringify([cron, time_zone ?? "UTC"]);
}

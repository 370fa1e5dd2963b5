import type { StoredMessage } from "../recorder";

/** Where a test's messages and timers are: in the database, or in the fake's memory. */
export interface Store<Tx> {
  /** Returns the store's own time in milliseconds, which `shift` does not change. */
  now(): Promise<number>;
  read(afterSeq: bigint): Promise<StoredMessage[]>;
  /** Returns the names of the one-shot timers that are due, earliest first. */
  dueTimers(): Promise<string[]>;
  /** Enqueues a timer's message. Returns false if there is no such timer. */
  fire(name: string, occurrence: Readonly<Record<string, string>>): Promise<boolean>;
  /** Moves timers and dedup windows this far into the past. */
  shift(ms: number): Promise<void>;
  clear(): Promise<void>;
  /** Runs `work`, and undoes its writes if it rejects. Never ends a transaction that is open. */
  isolated(work: (tx: Tx) => Promise<void>): Promise<void>;
}

/** Where calls find the fake. Only `FakeOutbox.start` of `commitsend/testing` turns one on. */
import { SetupError } from "./errors";
import type { EncodedMessage } from "./outgoing";
import type { EnqueuedMessage } from "./recorder";
import type { EncodedTimer } from "./timers";

/** What the package's calls need from a fake. They have checked their arguments. */
export interface Fake {
  enqueue(message: EncodedMessage): string;
  enqueueOnce(message: EncodedMessage, key: string, windowMs: number): string;
  setTimer(timer: EncodedTimer): string;
  cancelTimer(name: string): boolean;
  accept(consumer: string, id: string): boolean;
  lastSeq(): bigint;
  messagesAfter(seq: bigint): EnqueuedMessage[];
  timerNamed(name: string): EnqueuedMessage | undefined;
  /** Runs `work`, and undoes its calls if it rejects. */
  atomically<T>(work: () => Promise<T>): Promise<T>;
  /** The same in the transaction that `begin` opens, unless the fake has a stand-in for it. */
  transaction<Tx, T>(
    begin: (work: (tx: Tx) => Promise<T>) => Promise<T>,
    work: (tx: Tx) => Promise<T>,
  ): Promise<T>;
}

/** A test runner may load this module several times, as after `jest.resetModules()`. */
export const FAKES = Symbol.for("commitsend.fakes");

/** The fakes that are on. The last one receives the calls. */
interface Fakes {
  [FAKES]?: { readonly store: Fake }[];
}

export function activeFake(): Fake | undefined {
  return (globalThis as Fakes)[FAKES]?.at(-1)?.store;
}

export function unsupported(database: string): SetupError {
  return new SetupError(
    `the outbox needs PostgreSQL or MySQL, not ${database}. ` +
      'Hint: in tests, call FakeOutbox.start() of "commitsend/testing"',
  );
}

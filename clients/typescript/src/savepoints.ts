/**
 * The nested transactions of one transaction. They share a connection, where a rollback to a
 * savepoint undoes every later statement. So they take turns, and the transaction fails if one has
 * undone another task's write. Making such writes wait too could deadlock the tasks.
 */
import { AsyncLocalStorage } from "node:async_hooks";
import { TIMED_OUT, within } from "./consumer/waiting";
import { BrokenTransactionError } from "./errors";
import { currentLog } from "./handling";

const LONG_WAIT_MS = 10_000;
const NO_WRITE = /^[\s(]*(select|show|set|savepoint|release|rollback)\b/i;

interface Level {
  /** Settles when its nested transactions so far have ended. */
  turn?: Promise<unknown>;
  hasForeignWrites?: boolean;
}

/** The nested transactions that the running task is in, outermost first. */
const context = new AsyncLocalStorage<readonly Level[]>();

export class Savepoints {
  private readonly root: Level = {};
  private readonly open: Level[] = [];
  private unfinished = 0;
  private hasLostWrites = false;

  get isIdle(): boolean {
    return this.unfinished === 0;
  }

  /** Calls `nested`, which opens and ends a savepoint, when its turn comes. */
  run<T>(nested: () => PromiseLike<T>): Promise<T> {
    const parent = this.current();
    this.unfinished++;
    const result = this.runAfter(parent.turn, {}, nested);
    parent.turn = result.catch(() => undefined);
    return result;
  }

  /** Notes a statement of the running task. Without its text, it counts as a write. */
  note(text?: unknown): void {
    if (this.open.length === 0) return;
    // The package's own writes are SELECT statements, which all return the transaction's ID.
    if (typeof text === "string" && NO_WRITE.test(text) && !text.includes("pg_current_xact_id()")) {
      return;
    }
    for (const level of this.open.slice(this.open.indexOf(this.current()) + 1)) {
      level.hasForeignWrites = true;
    }
  }

  /** Gives the nested transactions that were not awaited some time to end. */
  async settle(): Promise<void> {
    if (this.root.turn) await within(LONG_WAIT_MS, this.root.turn);
  }

  /** Throws unless the transaction may commit. */
  check(): void {
    if (!this.isIdle) throw unfinishedError();
    if (!this.hasLostWrites) return;
    throw new BrokenTransactionError(
      "a nested transaction rolled back, and undid what another task had written meanwhile. " +
        "Hint: await these calls one after the other, or give each a nested transaction",
    );
  }

  private current(): Level {
    return context.getStore()?.findLast((level) => this.open.includes(level)) ?? this.root;
  }

  private async runAfter<T>(
    turn: Promise<unknown> | undefined,
    level: Level,
    nested: () => PromiseLike<T>,
  ): Promise<T> {
    if (turn && (await within(LONG_WAIT_MS, turn, false)) === TIMED_OUT) {
      currentLog().warnOnce(
        "savepoint",
        "wait",
        `a nested transaction has waited ${LONG_WAIT_MS / 1000} s for an earlier one to end. ` +
          "Hint: they take turns, so the earlier one must not await it",
      );
      await turn;
    }
    this.open.push(level);
    try {
      return await context.run([...(context.getStore() ?? []), level], async () => await nested());
    } catch (error) {
      if (level.hasForeignWrites) this.hasLostWrites = true;
      throw error;
    } finally {
      this.open.splice(this.open.indexOf(level), 1);
      this.unfinished--;
    }
  }
}

export function unfinishedError(): BrokenTransactionError {
  return new BrokenTransactionError(
    "the handler returned inside a nested transaction. Hint: await each call of transaction()",
  );
}

const byHandle = new WeakMap<object, Savepoints>();

/** Notes a write of this package, which may bypass the library. */
export function noteWrite(handle: object): void {
  byHandle.get(handle)?.note();
}

type Method = (this: unknown, ...parameters: unknown[]) => PromiseLike<unknown>;

/**
 * Makes the calls of `holder.transaction(callback)` take turns, and those of the handles that their
 * callbacks receive. `holderOf` returns the object that has a handle's method.
 */
export function takeTurns(
  savepoints: Savepoints,
  handle: object,
  holderOf: (handle: object) => object = (same) => same,
): void {
  const holder = holderOf(handle) as { transaction?: Method } | undefined;
  const original = holder?.transaction;
  if (!holder || !original) return;
  byHandle.set(handle, savepoints);
  holder.transaction = function (...given) {
    if (!given.some((one) => typeof one === "function")) return original.apply(this, given);
    const parameters = given.map((one) => {
      if (typeof one !== "function") return one;
      return (inner: object): unknown => {
        if (inner !== handle) takeTurns(savepoints, inner, holderOf);
        return (one as Method)(inner);
      };
    });
    return savepoints.run(() => original.apply(this, parameters));
  };
}

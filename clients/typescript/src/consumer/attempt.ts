/** One transaction: the claim, the handler, the check that it is intact, and the commit. */
import { plain, type Statement, withHint } from "../database";
import {
  describe,
  discardConnection,
  EndedTransactionError,
  ignoredError,
  mysqlErrno,
  PermanentError,
  postpones,
  RetryAfterError,
  sqlState,
} from "../errors";
import { execute, type Plan, shortcuts } from "../transaction";
import type { Failure, Job } from "./job";
import { forAttempt } from "./message";
import type { Settings } from "./options";
import { firstText, type Store } from "./store";
import { parseVerdicts, Verdict } from "./verdict";
import { MAX_DELAY_MS, TIMED_OUT, within } from "./waiting";

/** After a timeout, a connection that is silent for this long is running a statement. */
const BUSY_AFTER_MS = 1000;
/** The longest wait for each step of ending a failed attempt. */
const CLEANUP_TIMEOUT_MS = 10_000;
/** A library's own limit for a transaction must not end it before the handler's timeout does. */
const TIMEOUT_MARGIN_MS = 60_000;
/** The longest delay that the database stores. */
const MAX_POSTPONEMENT_MS = 1e12;

export interface Result {
  /** One verdict of `inbox_claim` for each job. */
  verdicts: Verdict[];
  failure?: Failure;
  /** Whether the handler is known to have committed or rolled back. */
  ended?: boolean;
}

export class Attempt<Tx> implements Plan<Tx> {
  readonly first: Statement;
  private verdicts: Verdict[] = [];
  private ticket = "";
  private connectionId = 0;
  private stage: "claim" | "handler" | "commit" = "claim";
  /** Libraries may replace the handler's error with that of ROLLBACK, so it is kept here. */
  private thrown: { error: unknown; ended: boolean } | undefined;
  /** Ends the wait for a rollback that gets no response. */
  private abandon: (() => void) | undefined;
  private abandoning: ReturnType<typeof setTimeout> | undefined;

  constructor(
    private readonly settings: Settings<Tx>,
    private readonly store: Store<Tx>,
    private readonly jobs: Job[],
    started: boolean,
  ) {
    this.first = store.claim(jobs, started);
  }

  /** Rejects if it failed before the handler ran. */
  async run(): Promise<Result> {
    const { database, handlerTimeoutMs } = this.settings;
    try {
      await new Promise<void>((resolve, reject) => {
        this.abandon = () => reject(new Error("the rollback timed out"));
        const limit = Math.min(handlerTimeoutMs + TIMEOUT_MARGIN_MS, MAX_DELAY_MS);
        execute(database, this, limit).then(resolve, reject);
      });
      return { verdicts: this.verdicts };
    } catch (error) {
      if (this.stage === "claim") throw withHint(error);
      return this.failed(error);
    } finally {
      clearTimeout(this.abandoning);
    }
  }

  async work(tx: Tx, rows: unknown[]): Promise<Statement | undefined> {
    const { settings, store } = this;
    const [letters = "", ticket = ""] = firstText(rows).split(" ");
    this.verdicts = parseVerdicts(letters);
    this.ticket = ticket;
    const messages = this.jobs
      .filter((_, n) => this.verdicts[n] === Verdict.Apply)
      .map(({ message, attempts }) => forAttempt(message, (attempts ?? 0) + 1));
    if (messages.length === 0) return undefined;
    if (store.isMySql) {
      this.connectionId =
        shortcuts(settings.database).connectionId?.(tx) ??
        Number(firstText(await settings.database.query(tx, plain("select connection_id()"))));
    }
    this.stage = "handler";
    let result;
    try {
      const handling = Promise.resolve(settings.batchHandler(messages, tx));
      // A handler that has outlived the shutdown must not keep the process alive by this timer.
      result = await within(settings.handlerTimeoutMs, handling, false);
    } catch (error) {
      throw await this.inspect(tx, error, CLEANUP_TIMEOUT_MS);
    }
    if (result !== TIMED_OUT) return store.verify(this.ticket);
    const late = new Error(`the handler timed out after ${settings.handlerTimeoutMs} ms`);
    throw await this.inspect(tx, discardConnection(late), BUSY_AFTER_MS);
  }

  readonly committing = (): void => {
    if (this.stage === "handler") this.stage = "commit";
  };

  /** Finds out whether a failed handler ended its transaction. Returns the error to throw. */
  private async inspect(tx: Tx, error: unknown, waitMs: number): Promise<unknown> {
    const { database } = this.settings;
    const verifying = database.query(tx, this.store.verify(this.ticket)).then(() => false, isEnded);
    let ended = await within(waitMs, verifying);
    const isBusy = ended === TIMED_OUT;
    // The handler may have queued several statements.
    const deadline = Date.now() + CLEANUP_TIMEOUT_MS;
    while (ended === TIMED_OUT && Date.now() < deadline) {
      // If this fails, closing the connection still prevents the commit.
      const canceling = this.store.cancel(this.ticket, this.connectionId).catch(() => undefined);
      await within(CLEANUP_TIMEOUT_MS, canceling);
      ended = await within(BUSY_AFTER_MS, verifying);
    }
    this.thrown = { error, ended: ended === true };
    this.abandoning = setTimeout(() => this.abandon?.(), CLEANUP_TIMEOUT_MS).unref();
    return isBusy ? discardConnection(new Error("the handler's statement was canceled")) : error;
  }

  private failed(last: unknown): Result {
    const { error, ended } = this.thrown ?? { error: last, ended: isEnded(last) };
    const ignored = !this.thrown && sqlState(last) === "25P02";
    const commitFailed = this.stage === "commit" && !ended && !ignored;
    let text = describe(ignored ? ignoredError() : error);
    if (ended) {
      const hint = this.store.isMySql
        ? "rethrow a deadlock error, and do not commit, roll back or run DDL"
        : "leave commit and rollback to the consumer";
      const reported = this.thrown ? `. It reported: ${text}` : "";
      text =
        "the handler ended its transaction, so part of its effect may be stored. " +
        `Hint: ${hint}${reported}`;
    }
    // On MySQL, a deadlock ends the transaction too.
    const certain = ended && !this.store.isMySql;
    const permanent = certain || error instanceof PermanentError;
    const failure: Failure = {
      error: text,
      permanent,
      ticket: commitFailed ? null : this.ticket,
      ...(!permanent && postpones(error) && { postponement: postponementOf(error) }),
    };
    return { verdicts: this.verdicts, failure, ended: certain };
  }
}

function postponementOf(error: Error): number | "outage" {
  if (!(error instanceof RetryAfterError)) return "outage";
  return Math.ceil(Math.min(error.delayMs, MAX_POSTPONEMENT_MS));
}

function isEnded(error: unknown): boolean {
  return (
    error instanceof EndedTransactionError ||
    // A deferred trigger can fail the commit with the same SQLSTATE.
    (sqlState(error) === "22P02" && describe(error).includes("handler ended its transaction")) ||
    mysqlErrno(error) === 1644
  );
}

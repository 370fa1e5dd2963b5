/** One transaction: the claim, the handler, the check that it is intact, and the commit. */
import { plain, type Statement, withHint } from "../database";
import {
  describe,
  discardConnection,
  EndedTransactionError,
  ignoredError,
  mysqlErrno,
  sqlState,
} from "../errors";
import { execute, type Plan, shortcuts } from "../transaction";
import type { Cancellation } from "./cancellation";
import type { Fault } from "./failure";
import type { Job } from "./job";
import { forAttempt, type TypedMessage } from "./message";
import { firstText } from "./rows";
import type { State } from "./state";
import { parseVerdicts, Verdict } from "./verdict";
import { MAX_DELAY_MS, TIMED_OUT, within } from "./waiting";

/** After a timeout, a connection that is silent for this long is running a statement. */
const BUSY_AFTER_MS = 1000;
/** The longest wait for each step of ending a failed attempt. */
const CLEANUP_TIMEOUT_MS = 10_000;
/** A library's own limit for a transaction must not end it before the handler's timeout does. */
const TIMEOUT_MARGIN_MS = 60_000;

/** The jobs of one attempt. */
export interface Batch {
  readonly jobs: Job[];
  /** Whether the attempt was recorded first, so that a crash can be traced to it. */
  readonly recorded: boolean;
  readonly cancellation: Cancellation;
}

export interface Result {
  /** One verdict of `inbox_claim` for each job. */
  verdicts: Verdict[];
  fault?: Fault;
}

/** Returns what to run after a claim, or `undefined` to only commit. An error rolls back. */
type Choose<Tx> = (verdicts: Verdict[]) => ((tx: Tx) => Promise<unknown>) | undefined;

/** Runs an ordinary handler. Rejects if the attempt failed before that. */
export function attemptInTransaction<Tx>(state: State<Tx>, batch: Batch): Promise<Result> {
  const { batchHandler, handlerTimeoutMs } = state.settings;
  const { cancellation } = batch;
  return new Attempt(state, batch, (verdicts) => {
    const messages = messagesOf(batch, verdicts);
    if (messages.length === 0) return undefined;
    return (tx) =>
      cancellation.limit(handlerTimeoutMs, () =>
        cancellation.race(() => batchHandler(messages, tx)),
      );
  }).run();
}

/** Returns the messages that the handler receives. */
export function messagesOf({ jobs, cancellation }: Batch, verdicts: Verdict[]): TypedMessage[] {
  return jobs
    .filter((_, n) => verdicts[n] === Verdict.Apply)
    .map(({ message, attempts }) => cancellation.attach(forAttempt(message, (attempts ?? 0) + 1)));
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
  private canceling: Promise<unknown> | undefined;

  constructor(
    private readonly state: State<Tx>,
    private readonly batch: Batch,
    private readonly choose: Choose<Tx>,
  ) {
    this.first = state.store.claim(batch.jobs, batch.recorded);
  }

  /** Rejects if it failed before the handler ran. */
  async run(): Promise<Result> {
    const { database, handlerTimeoutMs, isolation } = this.state.settings;
    const { abandoned } = this.batch.cancellation;
    if (abandoned) throw abandoned;
    try {
      await new Promise<void>((resolve, reject) => {
        this.abandon = () => reject(new Error("the rollback timed out"));
        const timeoutMs = Math.min(handlerTimeoutMs + TIMEOUT_MARGIN_MS, MAX_DELAY_MS);
        execute(database, this, { isolation, timeoutMs }).then(resolve, reject);
      });
      return { verdicts: this.verdicts };
    } catch (error) {
      if (this.stage === "claim") throw withHint(error);
      await this.canceling;
      return { verdicts: this.verdicts, fault: this.faultOf(error) };
    } finally {
      clearTimeout(this.abandoning);
    }
  }

  async work(tx: Tx, rows: unknown[]): Promise<Statement | undefined> {
    const { settings, store } = this.state;
    const [letters = "", ticket = ""] = firstText(rows).split(" ");
    this.verdicts = parseVerdicts(letters);
    this.ticket = ticket;
    const handle = this.choose(this.verdicts);
    if (handle === undefined) return undefined;
    if (store.isMySql) {
      this.connectionId =
        shortcuts(settings.database).connectionId?.(tx) ??
        Number(firstText(await settings.database.query(tx, plain("select connection_id()"))));
    }
    this.stage = "handler";
    try {
      await handle(tx);
    } catch (error) {
      const waitMs = this.batch.cancellation.abandoned ? BUSY_AFTER_MS : CLEANUP_TIMEOUT_MS;
      throw await this.inspect(tx, error, waitMs);
    }
    return store.verify(this.ticket);
  }

  readonly committing = (): void => {
    if (this.stage === "handler") this.stage = "commit";
  };

  /** Finds out whether a failed handler ended its transaction. Returns the error to throw. */
  private async inspect(tx: Tx, error: unknown, waitMs: number): Promise<unknown> {
    const { settings, store, connections } = this.state;
    const verifying = settings.database
      .query(tx, store.verify(this.ticket))
      .then(() => false, isEnded);
    let ended = await within(waitMs, verifying);
    const isBusy = ended === TIMED_OUT;
    // The handler may have queued several statements.
    const deadline = Date.now() + CLEANUP_TIMEOUT_MS;
    while (ended === TIMED_OUT && Date.now() < deadline) {
      const needsThisConnection = connections.isPoolFull();
      // If this fails, closing the connection still prevents the commit.
      const canceling = store.cancel(this.ticket, this.connectionId).catch(() => undefined);
      this.canceling = within(CLEANUP_TIMEOUT_MS, canceling, false);
      if (needsThisConnection) break;
      await this.canceling;
      ended = await within(BUSY_AFTER_MS, verifying);
    }
    this.thrown = { error, ended: ended === true };
    this.abandoning = setTimeout(() => this.abandon?.(), CLEANUP_TIMEOUT_MS).unref();
    return isBusy ? discardConnection(new Error("the handler's statement was canceled")) : error;
  }

  private faultOf(last: unknown): Fault {
    const { thrown, ticket } = this;
    if (thrown) return { error: thrown.error, ticket, ...(thrown.ended && { ended: "threw" }) };
    if (isEnded(last)) return { error: last, ticket, ended: "returned" };
    if (sqlState(last) === "25P02") return { error: ignoredError(), ticket };
    return { error: last, ticket: this.stage === "commit" ? null : ticket };
  }
}

function isEnded(error: unknown): boolean {
  return (
    error instanceof EndedTransactionError ||
    // A deferred trigger can fail the commit with the same SQLSTATE.
    (sqlState(error) === "22P02" && describe(error).includes("handler ended its transaction")) ||
    mysqlErrno(error) === 1644
  );
}

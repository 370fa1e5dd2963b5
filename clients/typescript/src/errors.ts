import { inspect } from "node:util";

/** Throw this from a handler to dead-letter the message without further attempts. */
export class PermanentError extends Error {
  override name = "PermanentError";
}

/**
 * A table of handlers has no entry for the event's type. A consumer retries the message, because a
 * newer process may know the type, unless `onUnknownType` is `dead_letter`.
 */
export class UnknownTypeError extends PermanentError {}

/**
 * Throw this from a handler if something that it calls is down. The message uses no attempt. It
 * waits for 1 s at first, and for up to 30 s as the outage lasts.
 */
export class UnavailableError extends Error {
  override name = "UnavailableError";
}

/** Throw this from a handler to try the message again after a delay. It uses no attempt. */
export class RetryAfterError extends Error {
  override name = "RetryAfterError";
  /** A delay that is negative or not a number is 0 here. A consumer treats NaN as too long. */
  readonly delayMs: number;
  /** The delay as it was passed. @internal */
  declare readonly requestedMs: number;

  constructor(delayMs: number, message?: string, options?: { cause?: unknown }) {
    const delay = delayMs > 0 ? delayMs : 0;
    super(message ?? `the handler asked for a retry after ${delay} ms`, options);
    this.delayMs = delay;
    // JavaScript callers may pass a header's text.
    const given: unknown = delayMs;
    Object.defineProperty(this, "requestedMs", { value: Number(given) });
  }
}

/** Returns whether a handler's error postpones its message instead of using an attempt. */
export function postpones(error: unknown): error is UnavailableError | RetryAfterError {
  return error instanceof UnavailableError || error instanceof RetryAfterError;
}

/** The schema, a privilege or a codec is missing. `cause` is the driver's error. */
export class SetupError extends Error {
  override name = "SetupError";
}

/** A callback returned normally, but its transaction can no longer commit. */
export class BrokenTransactionError extends Error {}

/** A callback committed or rolled back by itself. */
export class EndedTransactionError extends BrokenTransactionError {
  constructor() {
    super("the handler ended its transaction. Hint: do not commit or roll back in a handler");
  }
}

export function ignoredError(): BrokenTransactionError {
  return new BrokenTransactionError(
    "the handler ignored a database error, which aborted its transaction. " +
      "Hint: rethrow the error, or use a savepoint",
  );
}

/** The fields in which the database libraries keep the server's error. */
interface DriverError {
  code?: unknown;
  severity?: unknown;
  errno?: unknown;
  sqlMessage?: unknown;
  message?: unknown;
  cause?: unknown;
  original?: unknown;
  originalCode?: unknown;
  originalMessage?: unknown;
  meta?: { code?: unknown; driverAdapterError?: unknown } | null;
}

/** Returns an error and its causes, outermost first. The limit ends a cycle. */
export function chain(error: unknown): DriverError[] {
  const errors: DriverError[] = [];
  while (typeof error === "object" && error !== null && errors.length < 8) {
    const current: DriverError = error;
    errors.push(current);
    error = current.meta?.driverAdapterError ?? current.cause ?? current.original;
  }
  return errors;
}

/** Returns the SQLSTATE if PostgreSQL raised the error. Node and Prisma also use `code`. */
export function sqlState(error: unknown): string | undefined {
  return chain(error)
    .map((each) => each.originalCode ?? each.meta?.code ?? (each.severity && each.code))
    .find((code): code is string => typeof code === "string" && /^[0-9A-Z]{5}$/.test(code));
}

/** Returns the error number if MySQL raised the error. Node also uses `errno`. */
export function mysqlErrno(error: unknown): number | undefined {
  for (const { errno, sqlMessage, originalCode } of chain(error)) {
    if (typeof sqlMessage === "string" && typeof errno === "number") return errno;
    if (typeof originalCode === "string" && /^\d{4}$/.test(originalCode)) return +originalCode;
  }
  return undefined;
}

/** Returns whether the server rolled a transaction back in favour of a concurrent one. */
export function isConflict(error: unknown): boolean {
  return (
    ["40001", "40P01"].includes(sqlState(error) ?? "") ||
    [1020, 1213].includes(mysqlErrno(error) ?? 0) ||
    chain(error).some(({ code }) => code === "P2034")
  );
}

/** Returns whether PostgreSQL or PgBouncer has denied a connection, because it has too many. */
export function isOutOfConnections(error: unknown): boolean {
  return (
    sqlState(error) === "53300" ||
    chain(error).some(
      ({ code, message }) =>
        code === "P2037" || (code === "08P01" && /no more connections/.test(String(message))),
    )
  );
}

const discarding = new WeakSet<object>();

/** Marks an error, so that the connection whose transaction it ends is closed and not reused. */
export function discardConnection<E>(error: E): E {
  if (typeof error === "object" && error !== null) discarding.add(error);
  return error;
}

/** After a failover, a pooled connection to the old primary stays read-only. */
export function spoilsConnection(error: unknown): boolean {
  return (
    discarding.has(error as object) ||
    sqlState(error) === "25006" ||
    [1290, 1792, 1836].includes(mysqlErrno(error) ?? 0)
  );
}

function messages(error: unknown): string[] {
  const texts = chain(error)
    .map((each) => [each.originalMessage, each.sqlMessage, each.message, each.code].find(Boolean))
    .filter((text) => typeof text === "string");
  return texts.length > 0 ? texts : [typeof error === "string" ? error : inspect(error)];
}

/** Returns the driver's message without the statement and values that Drizzle and Knex add. */
export function rootMessage(error: unknown): string {
  return (messages(error).at(-1) ?? "").replace(/^\s*(select|call) .* - /s, "");
}

/** Returns the message of anything thrown, followed by those of its causes. */
export function describe(error: unknown): string {
  return messages(error)
    .reduce((text, next) => (text.includes(next) ? text : `${text}: ${next}`))
    .trim();
}

import { inspect } from "node:util";

/** Throw this from a handler to dead-letter the message without further attempts. */
export class PermanentError extends Error {
  override name = "PermanentError";
}

/** The schema, a privilege or a codec is missing. `cause` is the driver's error. */
export class SetupError extends Error {
  override name = "SetupError";
}

/** The fields in which pg, Prisma, Knex and Drizzle keep the server's error. */
interface DriverError {
  code?: unknown;
  severity?: unknown;
  message?: unknown;
  cause?: unknown;
  originalCode?: unknown;
  originalMessage?: unknown;
  meta?: { code?: unknown; driverAdapterError?: unknown } | null;
}

/** Returns an error and its causes, outermost first. The limit ends a cycle. */
function chain(error: unknown): DriverError[] {
  const errors: DriverError[] = [];
  while (typeof error === "object" && error !== null && errors.length < 8) {
    const current: DriverError = error;
    errors.push(current);
    error = current.meta?.driverAdapterError ?? current.cause;
  }
  return errors;
}

/** Returns the SQLSTATE if PostgreSQL raised the error. Node and Prisma also use `code`. */
export function sqlState(error: unknown): string | undefined {
  return chain(error)
    .map((each) => each.originalCode ?? each.meta?.code ?? (each.severity && each.code))
    .find((code): code is string => typeof code === "string" && /^[0-9A-Z]{5}$/.test(code));
}

export function isOutageState(state: string | undefined): boolean {
  return state !== undefined && /^(08|53|57P|25006)/.test(state);
}

/** Returns whether one of this package's own statements failed because of a database outage. */
export function isOutage(error: unknown): boolean {
  const state = sqlState(error);
  if (state !== undefined) return isOutageState(state);
  // Connection errors have no common form. The only other errors without a SQLSTATE are Prisma's
  // and Knex's reports that the transaction has already ended.
  return !chain(error).some(
    ({ code, message }) =>
      code === "P2028" || String(message).includes("Transaction query already complete"),
  );
}

function messages(error: unknown): string[] {
  const texts = chain(error)
    .map(({ originalMessage, message, code }) => [originalMessage, message, code].find(Boolean))
    .filter((text) => typeof text === "string");
  return texts.length > 0 ? texts : [typeof error === "string" ? error : inspect(error)];
}

/** Returns the driver's message without the statement and values that Drizzle and Knex add. */
export function rootMessage(error: unknown): string {
  return (messages(error).at(-1) ?? "").replace(/^\s*select .* - /s, "");
}

/** Returns the message of anything thrown, followed by those of its causes. */
export function describe(error: unknown): string {
  return messages(error)
    .reduce((text, next) => (text.includes(next) ? text : `${text}: ${next}`))
    .trim();
}

import { inspect } from "node:util";

/** Throw this from a handler to dead-letter the message without further attempts. */
export class PermanentError extends Error {
  override name = "PermanentError";
}

/** The schema, a privilege or a codec is missing. `cause` is the driver's error. */
export class SetupError extends Error {
  override name = "SetupError";
}

/** The fields in which pg, mysql2, Prisma, Knex and Drizzle keep the server's error. */
interface DriverError {
  code?: unknown;
  severity?: unknown;
  errno?: unknown;
  sqlMessage?: unknown;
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

/** Returns the error number if MySQL raised the error. Node also uses `errno`. */
export function mysqlErrno(error: unknown): number | undefined {
  return chain(error)
    .map(({ errno, sqlMessage }) => (typeof sqlMessage === "string" ? errno : undefined))
    .find((errno) => typeof errno === "number");
}

const MYSQL_OUTAGES = [
  [1020, 1205, 1213, 3101], // A conflict with another transaction.
  [1290, 1792, 1836], // A read-only server.
  [1021, 1114, 1040, 1203, 1226], // A full disk, or too many connections.
  [1053, 1180, 1317, 1927, 3100, 4031], // A shutdown, a failed commit or a killed connection.
].flat();

/** Returns whether MySQL raised an error that a new transaction may not get. */
export function isMySqlOutage(error: unknown): boolean {
  return MYSQL_OUTAGES.includes(mysqlErrno(error) ?? 0);
}

export function isOutageState(state: string | undefined): boolean {
  return state !== undefined && /^(08|53|57P|25006)/.test(state);
}

/** Returns whether one of this package's own statements failed because of a database outage. */
export function isOutage(error: unknown): boolean {
  if (mysqlErrno(error) !== undefined) return isMySqlOutage(error);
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

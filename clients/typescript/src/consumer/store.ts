/** The consumer's transactions. */
import { storable } from "../checks";
import { call, type Query, scalar, schemaOf, sql, type Statement } from "../database";
import { describe, isMySqlOutage, isOutage, isOutageState, sqlState } from "../errors";
import { applyOnce, BrokenTransactionError, prepareCommit } from "../inbox";
import * as mysql from "../mysql";
import { inTraceContext } from "../tracing";
import type { Message } from "./message";
import type { Settings } from "./options";
import type { Delivery } from "./source";

const PRUNE_ROWS = 10_000;
const MAX_ERROR_LENGTH = 4000;

/** A failed attempt. It is an object because a handler may throw `undefined`. */
export interface Failure {
  error: unknown;
}

/**
 * Makes one attempt. Resolves with the failure if it counts as an attempt. Rejects if the database
 * is at fault, which uses no attempt.
 */
export async function attempt<Tx>(
  { database, handler, name, schema }: Settings<Tx>,
  message: Message,
): Promise<Failure | undefined> {
  // Libraries may replace the handler's error with that of ROLLBACK, so it is kept here.
  const seen: { started: boolean; failure?: Failure; outage?: Failure } = { started: false };
  try {
    await applyOnce(database, { consumer: name, messageId: message.id, schema }, async (tx) => {
      seen.started = true;
      try {
        await inTraceContext(message.headers, () => handler(message, tx));
      } catch (error) {
        const outage =
          (database.dialect === "mysql" && isMySqlOutage(error)) ||
          (await causedByOutage((statement) => database.query(tx, statement), error));
        seen[outage ? "outage" : "failure"] = { error };
        throw error;
      }
    });
    return undefined;
  } catch (error) {
    if (seen.outage) throw new Error(describe(seen.outage.error), { cause: error });
    if (seen.failure) return seen.failure;
    if (seen.started && (error instanceof BrokenTransactionError || !isOutage(error))) {
      return { error };
    }
    throw error;
  }
}

/** Probes the transaction, because the handler's error may come from any other system. */
async function causedByOutage(query: Query, error: unknown): Promise<boolean> {
  try {
    await query(sql`select 1`);
    return false;
  } catch (probeError) {
    const aborted = sqlState(probeError) === "25P02";
    return aborted ? isOutageState(sqlState(error)) : isOutage(probeError);
  }
}

export async function deadLetter<Tx>(
  settings: Settings<Tx>,
  { message, partition, offset }: Delivery,
  attempts: number,
  error: unknown,
): Promise<void> {
  const pairs = Object.entries(message.headers).map((header) => header.map(storable));
  const headers = JSON.stringify(Object.fromEntries(pairs));
  const topic = storable(message.topic);
  const contentType = message.contentType && storable(message.contentType);
  const reason = storable(describe(error).slice(0, MAX_ERROR_LENGTH));
  if (settings.database.dialect === "mysql") {
    const { id, key, payload } = message;
    const record = [id, topic, partition, BigInt(offset), key, payload, contentType, headers];
    return callMySql(
      settings,
      mysql.procedure("dead_letter", settings.name, ...record, attempts, reason),
    );
  }
  await run(
    settings,
    sql`select ${schemaOf(settings)}.dead_letter(
          ${settings.name}, ${message.id}::uuid, ${topic},
          ${String(partition)}::integer, ${offset}::bigint,
          decode(${message.key?.toString("base64") ?? null}, 'base64'),
          decode(${message.payload.toString("base64")}, 'base64'),
          ${contentType}, ${headers}::jsonb, ${String(attempts)}::integer,
          ${reason})::text as value`,
  );
}

export async function reportProgress<Tx>(
  settings: Settings<Tx>,
  waitsSince: Date | undefined,
  waiting: number | undefined,
): Promise<void> {
  const since = waitsSince?.toISOString() ?? null;
  if (settings.database.dialect === "mysql") {
    const report = [settings.name, since, waiting ?? null, settings.instance, null, null];
    return callMySql(settings, mysql.procedure("report_consumer", ...report));
  }
  await run(
    settings,
    sql`select ${schemaOf(settings)}.report_consumer(
          ${settings.name}, ${since}::timestamptz,
          ${waiting?.toString() ?? null}::bigint, ${settings.instance})::text as value`,
  );
}

/** Prunes one batch of inbox entries. Returns whether more may be left. */
export async function pruneInbox<Tx>(settings: Settings<Tx>, ageMs: number): Promise<boolean> {
  const { database, name } = settings;
  if (database.dialect === "mysql") {
    return database.transaction(async (tx) => {
      const query: Query = (each) => database.query(tx, each);
      // The procedure runs its own transaction, and fails inside another.
      await query(mysql.plain("commit"));
      const prune = mysql.procedure("prune_inbox", name, ageMs / 1000, PRUNE_ROWS);
      return (await mysql.number(query, prune)) >= PRUNE_ROWS;
    });
  }
  const pruned = await run(
    settings,
    sql`select ${schemaOf(settings)}.prune_inbox(
          ${settings.name}, ${String(ageMs)}::float8 * interval '1 millisecond',
          ${String(PRUNE_ROWS)}::integer)::text as value`,
  );
  return Number(pruned) >= PRUNE_ROWS;
}

async function callMySql<Tx>({ database }: Settings<Tx>, statement: Statement): Promise<void> {
  await database.transaction((tx) => call((each) => database.query(tx, each), statement));
}

function run<Tx>({ database }: Settings<Tx>, statement: Statement): Promise<string> {
  return database.transaction(async (tx) => {
    const query: Query = (each) => database.query(tx, each);
    const value = await scalar(query, statement);
    await prepareCommit(query);
    return value;
  });
}

/** Borrows connections from a pg pool so that a lost connection cannot end the process. */
import type { Pool, PoolClient } from "pg";
import { isOutageState, sqlState } from "./errors";

const failures = new WeakMap<object, Error>();

function ignore(): void {
  // The pool has discarded the idle connection. The next query reports a lasting outage.
}

/** Keeps the loss of an idle connection from becoming an unhandled `error` event. */
export function tolerateIdleErrors(pool: Pool): void {
  if (!pool.listeners("error").includes(ignore)) pool.on("error", ignore);
}

/** Throws the error that ended a borrowed connection. pg's own error omits the SQLSTATE. */
export function throwIfLost(client: object): void {
  const failure = failures.get(client);
  if (failure) throw failure;
}

export async function withClient<T>(
  pool: Pool,
  work: (client: PoolClient) => Promise<T>,
): Promise<T> {
  const client = await pool.connect();
  const onError = (error: Error): void => {
    if (!failures.has(client)) failures.set(client, error);
  };
  client.on("error", onError);
  let discard = false;
  try {
    return await work(client);
  } catch (error) {
    // After a failover, a pooled connection to the old primary stays read-only.
    discard = isOutageState(sqlState(error));
    throw error;
  } finally {
    client.release(discard || failures.has(client));
    client.off("error", onError);
  }
}

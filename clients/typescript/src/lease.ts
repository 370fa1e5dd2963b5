/**
 * Handles that end with their transaction's callback. A task that outlives the callback would
 * otherwise write outside a transaction, or in that of the connection's next borrower.
 */

const ENDED = Symbol("ended");
const SENDING = new Set<unknown>([
  "query",
  "execute",
  "prepare",
  "beginTransaction",
  "commit",
  "rollback",
]);

type Method = (...parameters: unknown[]) => unknown;

/** Runs `work` with a view of the connection that sends no statement after `work` has settled. */
export async function lend<C extends object, T>(
  connection: C,
  work: (tx: C) => Promise<T>,
): Promise<T> {
  let ended = false;
  const tx = new Proxy(connection, {
    get(target, name) {
      if (name === ENDED) return ended;
      const value: unknown = Reflect.get(target, name);
      if (typeof value !== "function" || name === "constructor") return value;
      return (...parameters: unknown[]) =>
        ended && SENDING.has(name)
          ? tooLate(parameters.at(-1))
          : (value as Method).apply(target, parameters);
    },
  });
  try {
    return await work(tx);
  } finally {
    ended = true;
  }
}

export function hasEnded(tx: object): boolean {
  return (tx as { [ENDED]?: boolean })[ENDED] === true;
}

export function endedError(): Error {
  return new Error(
    "the transaction has ended. Hint: await every query before its callback returns",
  );
}

function tooLate(callback: unknown): Promise<never> | undefined {
  const error = endedError();
  if (typeof callback !== "function") return Promise.reject(error);
  process.nextTick(callback, error);
  return undefined;
}

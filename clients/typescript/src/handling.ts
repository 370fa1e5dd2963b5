/** Lets the package's functions find the handler that calls them. */
import { AsyncLocalStorage } from "node:async_hooks";
import { type Log, processLog } from "./consumer/log";
import type { Message } from "./consumer/message";

export interface Handling {
  readonly messages: readonly Message[];
  /** The handler's transaction, if it has one. */
  readonly tx: unknown;
  readonly log: Log;
}

/** A test runner may load this module several times, as after `jest.resetModules()`. */
const CONTEXT = Symbol.for("commitsend.handling");

type Context = AsyncLocalStorage<{ handling: Handling | undefined }>;

const context: Context =
  (Reflect.get(globalThis, CONTEXT) as Context | undefined) ?? new AsyncLocalStorage();
Reflect.set(globalThis, CONTEXT, context);

/** Calls a handler. A task that outlives it no longer counts as part of it. */
export async function runAsHandler(handling: Handling, handler: () => unknown): Promise<void> {
  const scope: { handling: Handling | undefined } = { handling };
  try {
    // A query builder starts only when it is awaited, which must happen in the context too.
    await context.run(scope, () => Promise.resolve(handler()));
  } finally {
    scope.handling = undefined;
  }
}

export function currentHandling(): Handling | undefined {
  return context.getStore()?.handling;
}

/** Returns the log of the calling handler's consumer, or else the console. */
export function currentLog(): Log {
  return currentHandling()?.log ?? processLog;
}

/** Warns once that a handler has called a service which writes outside its transaction. */
export function warnNotJoined(call: string, hint: string): void {
  currentHandling()?.log.warnOnce(
    "not joined",
    call,
    `${call} has not joined the handler's transaction, so a retry repeats its writes. ` +
      `Hint: ${hint}`,
  );
}

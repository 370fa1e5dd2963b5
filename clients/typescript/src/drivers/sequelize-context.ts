/**
 * Lets a service's `sequelize.transaction(callback)` join the transaction of the handler that calls
 * it. With `useCLS`, Sequelize does that only for queries, and it has no hook for transactions.
 */
import type { Sequelize, Transaction } from "sequelize";
import { EndedTransactionError } from "../errors";
import { currentHandling, warnNotJoined } from "../handling";
import { Savepoints } from "../savepoints";
import type { Connection } from "./connection";

/** What Sequelize's types do not declare. */
export interface Internals extends Transaction {
  readonly sequelize: Sequelize;
  readonly connection: Connection;
  readonly parent?: Internals | null;
  readonly savepoints: Internals[];
  readonly options: Options;
  finished?: string;
  cleanup(): void;
  forceCleanup(): Promise<void>;
}

interface Options {
  transaction?: Internals | null;
  isolationLevel?: string | null;
  readOnly?: boolean;
}

type Callback = (tx: Internals) => unknown;
type Begin = (options?: Options, callback?: Callback) => Promise<unknown>;
type Hook = (tx: Internals) => void | Promise<void>;

const LEVELS: unknown[] = ["READ COMMITTED", "REPEATABLE READ", "SERIALIZABLE"];
const joining = new WeakSet<Sequelize>();
const byRoot = new WeakMap<Internals, Savepoints>();

/** Returns the caller's transaction after `Sequelize.useCLS`. */
export function ambientOf(sequelize: Sequelize): Internals | undefined {
  const { _cls } = sequelize.constructor as { _cls?: { get(name: string): Internals | null } };
  const current = _cls?.get("transaction");
  return current?.sequelize === sequelize ? current : undefined;
}

export function hasFinished({ finished, parent }: Internals): boolean {
  return finished !== undefined || (parent ? hasFinished(parent) : false);
}

/** Returns `undefined` unless a handler has nested a transaction in this one. */
export function savepointsOf(tx: Internals): Savepoints | undefined {
  return byRoot.get(rootOf(tx));
}

function rootOf(tx: Internals): Internals {
  return tx.parent ? rootOf(tx.parent) : tx;
}

/** Wraps two methods of an instance that uses CLS. Outside a handler they behave as before. */
export function joinInHandlers(sequelize: Sequelize): void {
  if (joining.has(sequelize) || !Reflect.get(sequelize.constructor, "_cls")) return;
  joining.add(sequelize);
  const own = Object.fromEntries(
    ["transaction", "query"].map((name) => {
      // A method that is inherited is looked up for each call, because tracers patch the prototype.
      const shadowed: unknown = Object.getOwnPropertyDescriptor(sequelize, name)?.value;
      const method = (): unknown =>
        shadowed ?? Reflect.get(Reflect.getPrototypeOf(sequelize) ?? {}, name);
      return [name, (...given: unknown[]) => Reflect.apply(method() as never, sequelize, given)];
    }),
  ) as { transaction: Begin; query: (...given: unknown[]) => unknown };
  const define = (name: string, value: unknown): unknown =>
    Object.defineProperty(sequelize, name, { value, configurable: true, writable: true });

  define("transaction", (first?: Options | Callback, second?: Callback) => {
    const [options, callback] = typeof first === "function" ? [undefined, first] : [first, second];
    const parent = parentFor(sequelize, options ?? {}, callback);
    if (!parent || !callback) return own.transaction(options, callback);
    return nest(own.transaction, parent, options ?? {}, callback);
  });
  define("query", (sql: string | { query?: string }, options?: Options | null) => {
    const tx = options?.transaction === undefined ? ambientOf(sequelize) : options.transaction;
    if (tx) savepointsOf(tx)?.note(typeof sql === "string" ? sql : sql.query);
    return own.query(sql, options);
  });
}

function parentFor(
  sequelize: Sequelize,
  options: Options,
  callback: Callback | undefined,
): Internals | undefined {
  if (!currentHandling()) return undefined;
  if (options.transaction !== undefined) return options.transaction ?? undefined;
  const parent = ambientOf(sequelize);
  if (!parent || hasFinished(parent) || options.readOnly) return undefined;
  const otherwise = "or pass { transaction: null } if it must commit by itself";
  const wanted =
    options.isolationLevel ?? (Reflect.get(sequelize, "options") as Options).isolationLevel;
  if (!callback) {
    warnNotJoined("sequelize.transaction() without a callback", `pass a callback, ${otherwise}`);
  } else if (
    LEVELS.indexOf(wanted) > Math.max(0, LEVELS.indexOf(rootOf(parent).options.isolationLevel))
  ) {
    const hint = `set the consumer's option isolation to "${String(wanted).toLowerCase()}"`;
    warnNotJoined(`sequelize.transaction at ${String(wanted)}`, `${hint}, ${otherwise}`);
  } else {
    return parent;
  }
  return undefined;
}

async function nest(
  begin: Begin,
  parent: Internals,
  options: Options,
  callback: Callback,
): Promise<unknown> {
  const root = rootOf(parent);
  const savepoints = byRoot.get(root) ?? new Savepoints();
  byRoot.set(root, savepoints);
  const hooks: Hook[] = [];
  const result = await savepoints.run(() => {
    if (hasFinished(root)) throw new EndedTransactionError();
    // Sequelize numbers the savepoints of each parent, so those of two parents would share names.
    return begin({ ...options, transaction: root }, (tx) => {
      // A service that has asked for no savepoint expects its hooks to follow a real commit.
      if (!options.transaction) tx.afterCommit = (hook) => void hooks.push(hook);
      return callback(tx);
    });
  });
  for (const hook of hooks) (hasFinished(parent) ? root : parent).afterCommit(hook);
  return result;
}

/** Limits the workers' share of the connection pool, and reports a pool that is too small. */
import { describe } from "../errors";
import { type PoolUsage, shortcuts } from "../transaction";
import type { Settings } from "./options";

const DEFAULT_CONNECTIONS = 8;
/** How pg, mysql2, Knex and Prisma report that they got no connection. Most set no code. */
const POOL_ERRORS = [
  "timeout exceeded when trying to connect",
  "No connections available",
  "Queue limit reached",
  "Timeout acquiring a connection",
  "Unable to start a transaction in the given time",
];

/** A call to the database has taken too long. */
export class NoResponseError extends Error {}

export class Connections<Tx> {
  /** The most that the workers use at once. Fetches and heartbeats do not count. */
  private readonly limit: number;
  private used = 0;
  private readonly waiting: (() => void)[] = [];

  constructor(private readonly settings: Settings<Tx>) {
    const { transactional, workers, connections } = settings;
    const size = this.usage()?.size ?? Infinity;
    // One connection must remain for renewing leases. The default leaves one for the application.
    const wanted = connections ?? Math.min(DEFAULT_CONNECTIONS, size - 2);
    this.limit = transactional ? workers : Math.max(1, Math.min(wanted, workers, size - 1));
  }

  get waitingWorkers(): number {
    return this.waiting.length;
  }

  /** Runs a worker's call to the database when its turn comes. */
  async use<T>(call: () => Promise<T>): Promise<T> {
    if (this.used < this.limit) this.used++;
    else await new Promise<void>((resolve) => this.waiting.push(resolve));
    try {
      return await call();
    } finally {
      const next = this.waiting.shift();
      if (next) next();
      else this.used--;
    }
  }

  isPoolFull(): boolean {
    const usage = this.usage();
    return usage !== undefined && usage.used >= usage.size;
  }

  warnIfPoolIsSmall(): void {
    const size = this.usage()?.size ?? Infinity;
    if (size > this.limit + 1) return;
    this.settings.logger.warn(
      `the connection pool has a size of ${size}, and the consumer uses up to ${this.limit + 1} ` +
        `connections, which leaves none for other queries. ${this.hint()}`,
    );
  }

  /** Logs that the pool is exhausted, if that explains the error. Returns whether it is certain. */
  reportExhaustion(error: unknown): boolean {
    const { logger } = this.settings;
    const text = describe(error);
    const isSlow = error instanceof NoResponseError;
    if (!isSlow && !POOL_ERRORS.some((known) => text.includes(known))) return false;
    const usage = this.usage();
    if (usage === undefined) {
      logger.warnThrottled(
        "pool",
        `the connection pool is exhausted, or the database is slow: ${text}. ${this.hint()}`,
      );
      return false;
    }
    if (usage.used < usage.size || (isSlow && usage.waiting === 0)) return false;
    logger.warnThrottled(
      "pool",
      `the connection pool is exhausted: ${usage.used} of ${usage.size} connections are in use, ` +
        `and ${usage.waiting} requests wait for one. ${this.hint()}`,
    );
    return true;
  }

  private hint(): string {
    const enlarge = `Hint: give the pool more than ${this.limit + 1} connections, or lower`;
    return this.settings.transactional
      ? `${enlarge} \`workers\`. A handler that queries the pool instead of its tx can deadlock`
      : `${enlarge} \`connections\`. Give the handlers' other queries a pool of their own`;
  }

  private usage(): PoolUsage | undefined {
    const usage = shortcuts(this.settings.database).poolUsage?.();
    return usage && usage.size > 0 ? usage : undefined;
  }
}

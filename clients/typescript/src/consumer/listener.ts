/** Receives the relay's wake-up notifications, on a connection outside the application's pool. */
import { randomUUID } from "node:crypto";
import type { Database } from "../database";
import { rootMessage } from "../errors";
import { shortcuts } from "../transaction";
import { backoff, inTime, sleep } from "./waiting";

const LISTEN = "listen outbox_inbox";
/** A connection that has died silently delays each message by up to 1 s until the next check. */
const CHECK_INTERVAL_MS = 15_000;
const MIN_RECONNECT_MS = 1000;
const MAX_RECONNECT_MS = 30_000;
/** How long the listener leaves its slot to others, once the server had none left. */
const GIVE_WAY_MS = 300_000;
const PROBE_TIMEOUT_MS = 2000;

export interface ListenerConnection {
  /** Whether the backend has the process ID of the handshake. A pooler invents that one. */
  isDirect(): Promise<boolean>;
  run(text: string): Promise<unknown>;
}

export interface ConnectionEvents {
  /** The connection must close when this aborts, which it may do before it is open. */
  readonly closing: AbortSignal;
  readonly onNotification: (payload: string) => void;
  readonly onLost: () => void;
}

/** Opens a connection with a pool's settings. Returns `undefined` if the library cannot. */
export type Connect = (events: ConnectionEvents) => Promise<ListenerConnection | undefined>;

interface Subscriber {
  /** The schema and the consumer, with a space between them. */
  readonly payload: string;
  /** Called after its notification, and when `isListening` changes. */
  wake(): void;
  log(message: string): void;
  /** Notifies a channel from another connection. Set if the user has named the listener's. */
  readonly notify?: ((channel: string) => Promise<void>) | undefined;
}

const byPool = new WeakMap<object, Listener>();

/** A pool's consumers share one listener. */
export function listenerOf(pool: object, connect: Connect): Listener {
  const listener = byPool.get(pool) ?? new Listener(connect);
  byPool.set(pool, listener);
  return listener;
}

/** Validates the option `listen`, and returns the listener that it selects. */
export function chooseListener(
  database: Database<unknown>,
  listen: boolean | Database<unknown>,
): Listener | undefined {
  if (listen === false) return undefined;
  const direct = listen === true ? database : listen;
  const { listener } = shortcuts(direct);
  if (listen !== true && (listener === undefined || direct.dialect === "mysql")) {
    throw new TypeError(
      "listen must be a boolean, or a PostgreSQL database whose library can listen. " +
        'Hint: pass database(new Pool({ connectionString })) of "commitsend/pg"',
    );
  }
  return database.dialect === "mysql" ? undefined : listener;
}

export class Listener {
  private readonly subscribers = new Set<Subscriber>();
  private stopper: AbortController | undefined;
  /** The `closing` of the last connection that has listened. */
  private current: AbortSignal | undefined;
  /** Set while the listener has a connection that it could give up. */
  private displacer: AbortController | undefined;
  private probe: { channel: string; arrived: AbortController } | undefined;
  private hasPassedProbe = false;

  constructor(private readonly connect: Connect) {}

  get isListening(): boolean {
    return this.current?.aborted === false;
  }

  /** Whether it listens through a proxy. */
  get isProxied(): boolean {
    return this.isListening && this.hasPassedProbe;
  }

  /** Closes the connection for some minutes, because another one needs its slot. */
  giveWay(): void {
    this.displacer?.abort();
  }

  /** Connects in the background. The connection closes with its last subscriber. */
  subscribe(subscriber: Subscriber, until: AbortSignal): void {
    if (until.aborted) return;
    if (this.subscribers.add(subscriber).size === 1) {
      this.stopper = new AbortController();
      void this.keepListening(this.stopper.signal);
    }
    until.addEventListener("abort", () => {
      this.subscribers.delete(subscriber);
      if (this.subscribers.size === 0) this.stopper?.abort();
    });
  }

  private async keepListening(stopping: AbortSignal): Promise<void> {
    let failures = 0;
    const log = (reason: string): void => {
      if (stopping.aborted) return;
      for (const each of this.subscribers) each.log(`polls its queue, because ${reason}`);
    };
    while (!stopping.aborted) {
      const closer = new AbortController();
      const close = (): void => closer.abort();
      const displacer = new AbortController();
      const displaced = displacer.signal;
      displaced.addEventListener("abort", close);
      stopping.addEventListener("abort", close);
      try {
        const connection = await inTime(this.open(closer.signal, close));
        if (connection === undefined) return;
        this.displacer = displacer;
        if (!(await this.receivesOn(connection, closer.signal))) {
          return log("it connects through a pooler. Hint: set `listen` to a direct connection");
        }
        await inTime(connection.run(LISTEN));
        failures = 0;
        await this.untilLost(connection, closer.signal);
      } catch (error) {
        if (!displaced.aborted && ++failures === 1)
          log(`it cannot listen for now: ${rootMessage(error)}`);
      } finally {
        if (this.displacer === displacer) this.displacer = undefined;
        stopping.removeEventListener("abort", close);
        close();
      }
      await sleep(backoff(failures + 1, MIN_RECONNECT_MS, MAX_RECONNECT_MS), stopping, displaced);
      if (!displaced.aborted) continue;
      log(
        "the database has no connection to spare. It listens again in " +
          `${GIVE_WAY_MS / 60_000} minutes. Hint: allow more connections, or set \`listen: false\``,
      );
      await sleep(GIVE_WAY_MS, stopping);
    }
  }

  /** Some proxies that keep a session invent a process ID too. Only a notification shows that. */
  private async receivesOn(connection: ListenerConnection, closing: AbortSignal): Promise<boolean> {
    this.hasPassedProbe = false;
    if (await inTime(connection.isDirect())) return true;
    const notify = [...this.subscribers].find((each) => each.notify)?.notify;
    if (notify === undefined) return false;
    const channel = `outbox_probe_${randomUUID().replaceAll("-", "")}`;
    const { arrived } = (this.probe = { channel, arrived: new AbortController() });
    await inTime(connection.run(`listen ${channel}`));
    await inTime(notify(channel));
    await sleep(PROBE_TIMEOUT_MS, arrived.signal, closing);
    // A pooler may pass the notification on once this connection has a session again.
    const hasArrived = arrived.signal.aborted;
    await inTime(connection.run(`unlisten ${channel}`));
    closing.throwIfAborted();
    return (this.hasPassedProbe = hasArrived);
  }

  private open(closing: AbortSignal, onLost: () => void): ReturnType<Connect> {
    const onNotification = (payload: string): void => {
      if (payload === this.probe?.channel) this.probe.arrived.abort();
      for (const each of this.subscribers) if (each.payload === payload) each.wake();
    };
    return this.connect({ closing, onNotification, onLost });
  }

  private async untilLost(connection: ListenerConnection, closing: AbortSignal): Promise<void> {
    const isOpen = (): boolean => !closing.aborted;
    const wakeAll = (): void => this.subscribers.forEach((each) => each.wake());
    if (!isOpen()) return;
    this.current = closing;
    closing.addEventListener("abort", wakeAll);
    wakeAll();
    while (isOpen()) {
      await sleep(CHECK_INTERVAL_MS, closing);
      // Repeating LISTEN has no effect, and `pg_stat_activity` keeps showing the session's purpose.
      if (isOpen()) await inTime(connection.run(LISTEN));
    }
  }
}

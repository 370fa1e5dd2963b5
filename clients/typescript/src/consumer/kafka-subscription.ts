/**
 * Keeps a consumer subscribed to those of its topics that can be read. KafkaJS cannot change a
 * subscription, so each change starts another session, which inherits the unfinished records.
 */
import type { Admin, Cluster, Consumer } from "kafkajs";
import { KafkaSession } from "./kafka-session";
import { Start } from "./kafka-start";
import { Topics } from "./kafka-topics";
import type { Partition } from "./partition";
import type { Reader } from "./source";
import { sleep, within } from "./waiting";

/** How long the handlers of a failed session keep running while its cause is unknown. */
const DIAGNOSIS_TIMEOUT_MS = 5000;

/** @internal */
export interface KafkaSetup {
  readonly topics: readonly (string | RegExp)[];
  readonly startsNow: boolean;
  readonly refreshMs: number;
  consumer(): Consumer;
  admin(): Admin;
  cluster(): Cluster;
}

/** @internal */
export class Subscription {
  private readonly topics: Topics;
  private readonly start: Start | undefined;
  private readonly partitions = new Map<string, Partition>();
  private readable: string[] = [];
  private outdated = new AbortController();
  /** Settles when no check is in progress. */
  private checking: Promise<void> = Promise.resolve();

  constructor(
    private readonly setup: KafkaSetup,
    private readonly reader: Reader,
  ) {
    this.topics = new Topics(setup.topics, reader);
    this.start = setup.startsNow ? new Start(reader.consumer) : undefined;
  }

  /** Implements `Source.read`. */
  async read(): Promise<void> {
    const { setup, reader } = this;
    const [cluster, closer] = [setup.cluster(), new AbortController()];
    try {
      await cluster.connect();
      this.readable = await this.topics.check(cluster);
      await this.start?.locate(setup.admin(), this.readable);
      void this.keepChecking(cluster, closer.signal);
      while (!reader.stopping.aborted) await this.readUntilChange(cluster);
    } finally {
      closer.abort();
      this.revokeAll();
      // A call that outlasts the disconnect would reconnect.
      await this.checking;
      await cluster.disconnect();
    }
  }

  private async readUntilChange(cluster: Cluster): Promise<void> {
    const { setup, reader, partitions, readable, start } = this;
    const outdated = (this.outdated = new AbortController()).signal;
    if (readable.length === 0) {
      this.revokeAll();
      if (!this.topics.hasTrouble) reader.fetched();
      await sleep(setup.refreshMs, outdated, reader.stopping);
      // Without a session, nothing else would report an outage.
      if (!reader.stopping.aborted) await this.check(cluster);
      return;
    }
    const diagnose = (failure: unknown): Promise<unknown> =>
      within(DIAGNOSIS_TIMEOUT_MS, this.check(cluster, failure)).catch(() => undefined);
    const succession = { partitions, outdated, diagnose, start };
    await new KafkaSession(setup.consumer(), setup.admin(), reader, succession).run(readable);
  }

  private async keepChecking(cluster: Cluster, closed: AbortSignal): Promise<void> {
    const { stopping } = this.reader;
    for (;;) {
      await sleep(this.setup.refreshMs, closed, stopping);
      if (closed.aborted || stopping.aborted) return;
      // The session meets the same outage, and reports it.
      if (this.readable.length > 0) await this.check(cluster).catch(() => undefined);
    }
  }

  private check(cluster: Cluster, failure?: unknown): Promise<void> {
    const checked = this.checking.then(async () => {
      const readable = await this.topics.check(cluster, failure);
      if (readable.join() === this.readable.join() || this.reader.stopping.aborted) return;
      this.readable = readable;
      this.outdated.abort();
    });
    this.checking = checked.catch(() => undefined);
    return checked;
  }

  private revokeAll(): void {
    for (const partition of this.partitions.values()) partition.revoked.abort();
    this.partitions.clear();
  }
}

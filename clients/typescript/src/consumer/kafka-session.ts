import type { Admin, Consumer, EachBatchPayload } from "kafkajs";
import { describe, SetupError } from "../errors";
import { Intake } from "./kafka-intake";
import type { Start } from "./kafka-start";
import { Partition } from "./partition";
import type { Reader } from "./source";
import { sleep } from "./waiting";

const COMMIT_INTERVAL_MS = 200;
/** How many fetched partitions take turns to fill the room in memory. */
const CONCURRENT_PARTITIONS = 64;

type Assignment = Record<string, number[]>;

interface Position {
  topic: string;
  partition: number;
}

/** Connects a session with the one that follows it when the readable topics change. */
interface Succession {
  /** The assigned partitions, which the next session keeps if it receives them again. */
  readonly partitions: Map<string, Partition>;
  /** Aborts when the topics have changed. */
  readonly outdated: AbortSignal;
  /** Finds out whether they have, after a failure. */
  diagnose(failure: unknown): Promise<unknown>;
  readonly start: Start | undefined;
}

/**
 * One membership of a consumer group. Records are handed to the workers without waiting for their
 * outcome, so KafkaJS keeps sending heartbeats while a handler runs.
 */
export class KafkaSession {
  private readonly partitions: Map<string, Partition>;
  private topics: string[] = [];
  private readonly crashed = new AbortController();
  private readonly intake: Intake;
  /** Undefined until the offsets of the latest assignment are known. */
  private assignment: Assignment | undefined;
  private joins = 0;
  private isFetching = false;
  private isClosed = false;
  /** Settles when no call of the admin client is in progress. */
  private lookups: Promise<unknown> = Promise.resolve();

  constructor(
    private readonly consumer: Consumer,
    private readonly admin: Admin,
    private readonly reader: Reader,
    private readonly succession?: Succession,
  ) {
    this.partitions = succession?.partitions ?? new Map<string, Partition>();
    this.intake = new Intake(reader, this.partitions, (error) => this.crashed.abort(error));
  }

  async run(topics: string[]): Promise<void> {
    const { admin, consumer, reader } = this;
    const crashed = this.crashed.signal;
    const outdated = this.succession?.outdated ?? new AbortController().signal;
    this.topics = topics;
    this.listen();
    try {
      await consumer.connect();
      await admin.connect();
      await consumer.subscribe({ topics, fromBeginning: true });
      if (reader.stopping.aborted) return;
      await consumer.run({
        autoCommit: false,
        eachBatchAutoResolve: false,
        partitionsConsumedConcurrently: CONCURRENT_PARTITIONS,
        eachBatch: (payload) => this.receive(payload),
      });
      do {
        await sleep(COMMIT_INTERVAL_MS, reader.drained, crashed, outdated);
        if (crashed.aborted) throw explain(crashed.reason);
        this.intake.tick();
        await this.commit();
      } while (!reader.drained.aborted && !outdated.aborted);
      // Messages may have finished during the previous commit.
      await this.commit();
    } catch (error) {
      if (error instanceof SetupError) throw error;
      await this.succession?.diagnose(error);
      if (!outdated.aborted) throw error;
    } finally {
      this.isClosed = true;
      this.joins++;
      this.assignment = undefined;
      this.intake.reset();
      if (!outdated.aborted) for (const one of this.partitions.values()) this.revoke(one);
      await Promise.all([consumer.disconnect(), this.lookups.then(() => admin.disconnect())]);
    }
  }

  private listen(): void {
    const { consumer, reader } = this;
    const { events } = consumer;
    const lag = (): number => [...this.partitions.values()].reduce((sum, one) => sum + one.lag, 0);
    consumer.on(events.CRASH, ({ payload }) => this.crashed.abort(payload.error));
    consumer.on(events.GROUP_JOIN, ({ payload }) => {
      this.lookUp(() => this.assign(payload.memberAssignment));
    });
    consumer.on(events.FETCH_START, () => (this.isFetching = this.assignment !== undefined));
    consumer.on(events.FETCH, () => {
      // The fetch's records reach the workers after this event.
      if (this.isFetching) setImmediate(() => this.assignment && reader.fetched(lag));
    });
    // KafkaJS passes no batch that has only transaction markers or aborted records.
    consumer.on(events.END_BATCH_PROCESS, ({ payload }) => {
      if (payload.batchSize === 0)
        this.partitions.get(nameOf(payload))?.skipTo(BigInt(payload.lastOffset) + 1n);
    });
    // This request is the only sign that KafkaJS has reset an offset that was out of range.
    consumer.on(events.REQUEST, ({ payload }) => {
      if (payload.apiName === "ListOffsets") this.lookUp(() => this.checkRetention());
    });
  }

  /** A call that outlasts `admin.disconnect()` reconnects, and keeps the process from exiting. */
  private lookUp(work: () => Promise<void>): void {
    if (this.isClosed) return;
    const working = work().catch((error: unknown) => this.crashed.abort(error));
    this.lookups = this.lookups.then(() => working);
  }

  /**
   * Fetching waits until the group's offsets are compared with the retained ones, because KafkaJS
   * would silently reset an offset that is out of range.
   */
  private async assign(assignment: Assignment): Promise<void> {
    const { admin, consumer, reader } = this;
    const join = ++this.joins;
    this.assignment = undefined;
    this.intake.reset();
    for (const one of this.partitions.values()) {
      if (!assignment[one.topic]?.includes(one.partition)) this.revoke(one);
    }
    const topics = Object.keys(assignment);
    const all = topics.map((topic) => ({ topic }));
    consumer.pause(all);
    const start = this.succession?.start;
    if (start) await start.commit(admin, consumer, this.topics);
    const groups =
      topics.length > 0 ? await admin.fetchOffsets({ groupId: reader.consumer, topics }) : [];
    for (const { topic, partitions } of groups) {
      const ranges = await admin.fetchTopicOffsets(topic);
      if (join !== this.joins) return;
      for (const { partition, low, high } of ranges) {
        if (!assignment[topic]?.includes(partition)) continue;
        const committed = partitions.find((one) => one.partition === partition)?.offset ?? -1;
        this.adopt({ topic, partition }, BigInt(committed), BigInt(low), BigInt(high));
      }
    }
    if (join !== this.joins) return;
    this.assignment = assignment;
    consumer.resume(all);
  }

  /** A partition that stays assigned keeps its unfinished records. */
  private adopt(at: Position, committed: bigint, low: bigint, high: bigint): void {
    const isValid = committed >= 0n && committed <= high;
    const state =
      this.partitions.get(nameOf(at)) ??
      new Partition(at.topic, at.partition, isValid ? committed : low);
    this.partitions.set(nameOf(at), state);
    state.committed = committed;
    if (isValid) state.skipTo(committed);
    this.retainedFrom(state, low);
    if (committed < 0n) return;
    if (isValid && committed >= low) {
      // KafkaJS may have looked for the group's offset before its start was committed.
      if (this.succession?.start) this.consumer.seek({ ...at, offset: String(committed) });
      return;
    }
    if (committed > high) {
      this.reader.logger.warn(
        `the group's offset ${committed} is beyond the end of partition ${nameOf(at)}, ` +
          "so it is read from its start",
      );
    }
    this.consumer.seek({ ...at, offset: String(low) });
  }

  private async checkRetention(): Promise<void> {
    for (const topic of Object.keys(this.assignment ?? {})) {
      for (const { partition, low } of await this.admin.fetchTopicOffsets(topic)) {
        const state = this.partitions.get(nameOf({ topic, partition }));
        if (state && this.assignment) this.retainedFrom(state, BigInt(low));
      }
    }
  }

  /** Reports the offsets before `first` that were never fetched. */
  private retainedFrom(state: Partition, first: bigint): void {
    const count = first - state.fetched;
    if (count <= 0n) return;
    this.reader.logger.warn(
      `Kafka deleted ${count} offsets of partition ${nameOf(state)} before they were read. ` +
        `The consumer continues at offset ${first}. ` +
        "Hint: resend the messages with `outbox resend`",
    );
    this.reader.lost(Number(count));
    state.skipTo(first);
  }

  private revoke(partition: Partition): void {
    partition.revoked.abort();
    this.partitions.delete(nameOf(partition));
  }

  private async receive(payload: EachBatchPayload): Promise<void> {
    const { reader } = this;
    const { batch } = payload;
    const state = this.partitions.get(nameOf(batch));
    // KafkaJS fetches the records again unless they are resolved.
    if (state === undefined || this.assignment === undefined) return;
    if (reader.stopping.aborted) {
      this.consumer.pause([{ topic: batch.topic }]);
      return;
    }
    // Compaction leaves gaps between records, but does not move the offset that a fetch asks for.
    const { fetchedOffset } = batch as { fetchedOffset?: string };
    if (fetchedOffset !== undefined) this.retainedFrom(state, BigInt(fetchedOffset));
    state.fetched = BigInt(batch.lastOffset()) + 1n;
    state.highWatermark = BigInt(batch.highWatermark);
    await this.intake.receive(state, payload);
  }

  private async commit(): Promise<void> {
    const moved = [...this.partitions.values()]
      .map((state) => ({ state, position: state.position }))
      .filter(({ state, position }) => position !== state.committed);
    if (moved.length === 0) return;
    try {
      await this.consumer.commitOffsets(
        moved.map(({ state: { topic, partition }, position }) => ({
          topic,
          partition,
          offset: String(position),
        })),
      );
      for (const { state, position } of moved) state.committed = position;
    } catch (error) {
      // The next round repeats it. Until then, the inbox skips what is read again.
      this.reader.logger.warn(`cannot commit offsets: ${describe(error)}`);
    }
  }
}

function nameOf({ topic, partition }: Position): string {
  return `${topic}/${partition}`;
}

function explain(cause: unknown): unknown {
  if (!describe(cause).includes("compression not implemented")) return cause;
  return new SetupError(
    `${describe(cause)}. Hint: register the codec in KafkaJS's CompressionCodecs, ` +
      "or publish with gzip",
    { cause },
  );
}

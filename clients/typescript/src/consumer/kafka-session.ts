import type { Consumer, EachBatchPayload, KafkaMessage } from "kafkajs";
import { parseUuid } from "../checks";
import { describe, SetupError } from "../errors";
import { open } from "./envelope";
import { positionId } from "./identity";
import { headerText, type Received, validTime } from "./message";
import { Partition } from "./partition";
import type { Reader } from "./source";
import { sleep } from "./waiting";

const COMMIT_INTERVAL_MS = 200;

/**
 * One membership of a consumer group. Batches are handed to the workers without waiting, so
 * KafkaJS keeps fetching and sending heartbeats while a handler runs or waits for a retry.
 */
export class KafkaSession {
  private readonly partitions = new Map<string, Partition>();
  private readonly crashed = new AbortController();
  private assignment: Record<string, number[] | undefined> = {};

  constructor(
    private readonly consumer: Consumer,
    private readonly reader: Reader,
  ) {}

  async run(topics: (string | RegExp)[]): Promise<void> {
    const { consumer, reader } = this;
    const crashed = this.crashed.signal;
    consumer.on(consumer.events.CRASH, ({ payload }) => this.crashed.abort(payload.error));
    consumer.on(consumer.events.GROUP_JOIN, ({ payload }) => this.assign(payload.memberAssignment));
    try {
      await consumer.connect();
      await consumer.subscribe({ topics, fromBeginning: true });
      if (reader.stopping.aborted) return;
      await consumer.run({
        autoCommit: false,
        eachBatchAutoResolve: false,
        eachBatch: (payload) => Promise.resolve(this.receive(payload)),
      });
      do {
        await sleep(COMMIT_INTERVAL_MS, reader.drained, crashed);
        if (crashed.aborted) throw explain(crashed.reason);
        await this.commit();
      } while (!reader.drained.aborted);
      // Messages may have finished during the previous commit.
      await this.commit();
    } finally {
      for (const partition of this.partitions.values()) partition.revoked.abort();
      this.assignment = {};
      await consumer.disconnect();
    }
  }

  /**
   * Partitions that stay assigned keep their state. A fetch that began before the rebalance may
   * still arrive, and its records must not overtake the unfinished ones.
   */
  private assign(assignment: Record<string, number[]>): void {
    this.assignment = assignment;
    for (const partition of this.partitions.values()) {
      if (!this.owns(partition)) this.revoke(partition);
    }
    this.reader.connected(() =>
      [...this.partitions.values()].reduce((sum, { lag }) => sum + lag, 0),
    );
  }

  private owns({ topic, partition }: Position): boolean {
    return this.assignment[topic]?.includes(partition) ?? false;
  }

  private revoke(partition: Partition): void {
    partition.revoked.abort();
    this.partitions.delete(nameOf(partition));
    this.setPaused(partition, false);
  }

  private receive(payload: EachBatchPayload): void {
    const { batch } = payload;
    const [first] = batch.messages;
    if (first === undefined || !this.owns(batch)) return;
    if (this.reader.stopping.aborted) {
      this.consumer.pause([{ topic: batch.topic }]);
      return;
    }
    // After a rebalance or an offset reset, KafkaJS fetches the unfinished records again.
    const known = this.partitions.get(nameOf(batch));
    if (known && BigInt(first.offset) < known.next) this.revoke(known);
    const partition =
      this.partitions.get(nameOf(batch)) ?? new Partition(batch.topic, batch.partition);
    this.partitions.set(nameOf(batch), partition);

    for (const record of batch.messages) {
      const offset = BigInt(record.offset);
      partition.add(offset, (record.key?.length ?? 0) + (record.value?.length ?? 0));
      this.reader.submit({
        message: decode(batch, record, this.reader.idHeader),
        partition: batch.partition,
        offset: record.offset,
        revoked: partition.revoked.signal,
        acknowledge: () => {
          partition.finish(offset);
          if (!partition.revoked.signal.aborted) this.setPaused(partition, partition.full);
        },
      });
    }
    partition.next = BigInt(batch.lastOffset()) + 1n;
    partition.highWatermark = BigInt(batch.highWatermark);
    // This only moves the fetch position, because autoCommit is off.
    payload.resolveOffset(batch.lastOffset());
    this.setPaused(partition, partition.full);
  }

  private setPaused(state: Partition, paused: boolean): void {
    if (state.paused === paused) return;
    const target = [{ topic: state.topic, partitions: [state.partition] }];
    try {
      if (paused) this.consumer.pause(target);
      else this.consumer.resume(target);
      state.paused = paused;
    } catch (error) {
      // KafkaJS throws here once it has begun to crash.
      this.crashed.abort(error);
    }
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

interface Position {
  topic: string;
  partition: number;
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

function decode({ topic, partition }: Position, record: KafkaMessage, idHeader?: string): Received {
  const rawHeaders = record.headers ?? {};
  const headers = new Map(
    Object.entries(rawHeaders).map(([name, value]) => [
      name,
      headerText(Array.isArray(value) ? value.at(-1) : value) ?? "",
    ]),
  );
  const ownId = idHeader === undefined ? undefined : parseUuid(headers.get(idHeader));
  const type = headers.get("content-type") ?? null;
  headers.delete("content-type");
  // A dead letter keeps only this header, and a redrive needs it to send a null value.
  if (record.value === null) headers.set("outbox-tombstone", "true");
  const opened = open(headers, type, record.value ?? Buffer.alloc(0), "ce_");
  return {
    id: ownId ?? opened.id ?? positionId(topic, partition, record.offset),
    topic,
    key: record.key,
    payload: opened.payload,
    contentType: opened.contentType,
    headers: opened.headers,
    rawHeaders,
    time: opened.time ?? validTime(Number(record.timestamp)) ?? new Date(),
    tombstone: record.value === null,
  };
}

/** Hands fetched Kafka records to the workers, as each partition gets room in memory. */
import type { EachBatchPayload, KafkaMessage } from "kafkajs";
import { decode } from "./kafka-record";
import { MAX_PENDING_BYTES } from "./lanes";
import type { Partition } from "./partition";
import type { Reader } from "./source";

const RECORDS_PER_TURN = 128;
/** Each paused partition keeps the rest of one fetched batch, about 1 MiB by default. */
const MAX_PAUSED = 64;
/** Above this rate, a batch ends soon, and the workers would idle until KafkaJS has resumed. */
const FAST_RECORDS_PER_TICK = 1000;

interface Fetched {
  readonly state: Partition;
  readonly payload: EachBatchPayload;
  readonly generation: number;
  /** How many of its records the workers have. */
  taken: number;
}

/**
 * KafkaJS fetches nothing from a broker while one of its batches is in progress. So a batch that
 * must wait pauses its partition, and continues in the background.
 * @internal
 */
export class Intake {
  private readonly waiting = new Map<Partition, () => void>();
  private generation = 0;
  private paused = 0;
  private recordsSinceTick = 0;
  private isSlow = false;

  constructor(
    private readonly reader: Reader,
    private readonly partitions: ReadonlyMap<string, Partition>,
    private readonly crash: (error: unknown) => void,
  ) {
    reader.onRoom = () => this.wakeNext();
  }

  /** A rebalance ends this with an error. */
  async receive(state: Partition, payload: EachBatchPayload): Promise<void> {
    const fetched = { state, payload, generation: this.generation, taken: 0 };
    let isPaused = false;
    try {
      while (this.takeTurn(fetched)) {
        if (!this.hasRoom(state)) {
          isPaused = this.isSlow && this.paused < MAX_PAUSED;
          if (isPaused) return void this.continuePaused(fetched).catch(this.crash);
          await this.wait(state);
        }
        await payload.heartbeat();
      }
    } finally {
      if (!isPaused) state.fetched = state.next;
    }
  }

  /** Call it regularly. Waiting batches send the heartbeats, and so notice a rebalance. */
  tick(): void {
    this.isSlow = this.waiting.size > 0 && this.recordsSinceTick < FAST_RECORDS_PER_TICK;
    this.recordsSinceTick = 0;
    for (const state of this.waiting.keys()) this.wake(state);
  }

  /** Drops the records that wait. After a rebalance, KafkaJS fetches them again. */
  reset(): void {
    this.generation++;
    this.tick();
  }

  private async continuePaused(fetched: Fetched): Promise<void> {
    const { state, payload } = fetched;
    const resume = payload.pause();
    this.paused++;
    while (this.takeTurn(fetched)) await (this.hasRoom(state) ? undefined : this.wait(state));
    this.paused--;
    state.fetched = state.next;
    if (this.isCurrent(fetched)) resume();
  }

  /** Hands over the next few records. Returns whether more remain. */
  private takeTurn(fetched: Fetched): boolean {
    if (!this.isCurrent(fetched)) return false;
    const { state, payload, taken: before } = fetched;
    const { messages } = payload.batch;
    const end = Math.min(before + RECORDS_PER_TURN, messages.length);
    while (fetched.taken < end && this.hasRoom(state)) {
      this.submit(state, messages[fetched.taken++] as KafkaMessage);
    }
    const hasMore = fetched.taken < messages.length;
    if (fetched.taken > before) {
      const { offset } = messages[fetched.taken - 1] as KafkaMessage;
      const last = hasMore ? offset : payload.batch.lastOffset();
      state.next = BigInt(last) + 1n;
      // This only moves the fetch position, because autoCommit is off.
      payload.resolveOffset(last);
    }
    if (this.reader.hasRoom()) this.wakeNext();
    return hasMore;
  }

  private submit(state: Partition, record: KafkaMessage): void {
    const entry = { offset: record.offset };
    const { message, positionTime } = decode(state, record, this.reader.idHeader);
    state.unfinished.add(entry);
    state.bytes += message.payload.length;
    this.recordsSinceTick++;
    this.reader.submit({
      message,
      positionTime,
      partition: state.partition,
      offset: record.offset,
      revoked: state.revoked.signal,
      acknowledge: () => {
        state.unfinished.delete(entry);
        state.bytes -= message.payload.length;
        if (this.load(state) <= 0.5) this.wake(state);
      },
    });
  }

  /** A partition may fill its own share, even if the others have filled the memory. */
  private hasRoom(state: Partition): boolean {
    return this.reader.hasRoom(this.load(state) < 1 ? 2 : 1);
  }

  /** Returns how much of its share a partition holds. */
  private load({ unfinished, bytes }: Partition): number {
    const part = Math.max(unfinished.size / this.reader.maxPending, bytes / MAX_PENDING_BYTES);
    return part * this.partitions.size;
  }

  private isCurrent({ payload, generation }: Fetched): boolean {
    return generation === this.generation && payload.isRunning() && !this.reader.stopping.aborted;
  }

  private wait(state: Partition): Promise<void> {
    return new Promise((resolve) => this.waiting.set(state, resolve));
  }

  private wake(state: Partition): void {
    this.waiting.get(state)?.();
    this.waiting.delete(state);
  }

  private wakeNext(): void {
    const [first] = this.waiting.keys();
    if (first) this.wake(first);
  }
}

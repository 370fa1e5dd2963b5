import { controller } from "./waiting";

/** Tracks the unfinished records of one assigned Kafka partition. */
export class Partition {
  readonly revoked = controller();
  /** The offset after the last fetched record. It exceeds `next` while records wait for room. */
  fetched: bigint;
  highWatermark = 0n;
  committed: bigint | undefined;
  /** A record is here twice if KafkaJS fetched it again after a rebalance. */
  readonly unfinished = new Set<{ offset: string }>();
  /** The size of the unfinished payloads. */
  bytes = 0;

  constructor(
    readonly topic: string,
    readonly partition: number,
    /** The offset after the last record that was handed to the workers. */
    public next: bigint,
  ) {
    this.fetched = next;
  }

  /** Moves forward over offsets that this process need not read. */
  skipTo(offset: bigint): void {
    if (offset > this.next) this.next = offset;
    if (offset > this.fetched) this.fetched = offset;
  }

  /** The offset to commit: that of the first unfinished record. */
  get position(): bigint {
    let position = this.next;
    for (const { offset } of this.unfinished)
      if (BigInt(offset) < position) position = BigInt(offset);
    return position;
  }

  /** Zero when idle, because transaction markers keep the high watermark ahead of `next`. */
  get lag(): number {
    const { size } = this.unfinished;
    if (size === 0 && this.next >= this.fetched) return 0;
    return size + Math.max(0, Number(this.highWatermark - this.next));
  }
}

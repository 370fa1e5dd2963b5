import { controller } from "./waiting";

/** Fetching pauses at either limit. One fetched batch may exceed it. */
const MAX_RECORDS = 1000;
const MAX_BYTES = 8 * 1024 * 1024;

/** Tracks the unfinished records of one assigned Kafka partition. */
export class Partition {
  readonly revoked = controller();
  /** The offset after the last fetched record. */
  next = 0n;
  highWatermark = 0n;
  committed: bigint | undefined;
  paused = false;
  /** The size of each unfinished record, in offset order. */
  private readonly unfinished = new Map<bigint, number>();
  private bytes = 0;

  constructor(
    readonly topic: string,
    readonly partition: number,
  ) {}

  add(offset: bigint, bytes: number): void {
    this.unfinished.set(offset, bytes);
    this.bytes += bytes;
  }

  finish(offset: bigint): void {
    this.bytes -= this.unfinished.get(offset) ?? 0;
    this.unfinished.delete(offset);
  }

  /** The offset to commit: that of the first unfinished record. */
  get position(): bigint {
    return this.unfinished.keys().next().value ?? this.next;
  }

  get full(): boolean {
    return this.unfinished.size >= MAX_RECORDS || this.bytes >= MAX_BYTES;
  }

  /** Zero when idle, because transaction markers keep the high watermark ahead of `next`. */
  get lag(): number {
    const { size } = this.unfinished;
    return size === 0 ? 0 : size + Math.max(0, Number(this.highWatermark - this.next));
  }
}

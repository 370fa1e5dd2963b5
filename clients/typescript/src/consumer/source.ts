import type { Received } from "./message";
import type { Logger } from "./log";

/** Where a consumer reads. `kafka()` and `rabbitmq()` create one. */
export interface Source {
  readonly broker: string;
  /** @internal */
  readonly kind?: "kafka" | "rabbitmq";
  /** What it reads, or would read with a broker. Empty if that is unknown. @internal */
  readonly topics?: readonly string[];
  /** Where a new group starts at Kafka. @internal */
  readonly start?: "beginning" | "now";
  /** The `NAME` of the URL `inbox:NAME`, which stands for no broker. @internal */
  readonly inbox?: string;
  /**
   * Reads over one connection. Resolves after `drained`, once the finished messages are
   * acknowledged, or during a pause. Rejects if the connection fails. Until its shutdown, the
   * consumer then calls it again.
   * @internal
   */
  read(reader: Reader): Promise<void>;
}

/** Returns the source for `inbox:` or `inbox:NAME`, or `undefined` for another URL. @internal */
export function inboxSource(url: unknown): Source | undefined {
  if (typeof url !== "string" || !url.startsWith("inbox:")) return undefined;
  return { broker: "inbox", inbox: url.slice("inbox:".length), read: () => Promise.resolve() };
}

/** The consumer as a source sees it. @internal */
export interface Reader {
  readonly consumer: string;
  readonly idHeader: string | undefined;
  readonly logger: Logger;
  /** Aborts when shutdown begins. No more messages are submitted after that. */
  readonly stopping: AbortSignal;
  /** Aborts when the running transactions have finished or the shutdown timeout has passed. */
  readonly drained: AbortSignal;
  readonly maxPending: number;
  /** Reports that a fetch has returned. `lag` counts the unfinished messages, if the source can. */
  fetched(lag?: () => number): void;
  /** Reports whether some of the topics cannot be read. */
  incomplete(isIncomplete: boolean): void;
  /** Reports records that the broker deleted unread. */
  lost(count: number): void;
  /** Whether the consumer holds less than `factor` times its limits. Default: 1. */
  hasRoom(factor?: number): boolean;
  /** Whether the consumer is paused, and its last handler has finished. */
  isPaused(): boolean;
  /** Called when there is room again. The source sets it. */
  onRoom?: () => void;
  submit(delivery: BrokerDelivery): void;
}

/** @internal */
export interface BrokerDelivery {
  readonly message: Received;
  readonly partition: number;
  readonly offset: string;
  /** Aborts when the partition or channel is lost. The broker then delivers the message again. */
  readonly revoked: AbortSignal;
  /** The record's timestamp, if the message's ID is derived from its position. */
  readonly positionTime?: number | undefined;
  /** Whether the broker may drop the message if it has to deliver it again. */
  readonly mustLeave?: boolean;
  /** When it moves to the queue if it has not started, by `performance.now()`. */
  readonly leavesAt?: number;
  /** Called once the message has an outcome or is deferred. */
  acknowledge(): void;
}

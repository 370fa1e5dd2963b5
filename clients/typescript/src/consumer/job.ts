import type { Received } from "./message";
import type { Delivery } from "./source";

/** A failed attempt, as `inbox_requeue` receives it. */
export interface Failure {
  readonly error: string;
  readonly permanent: boolean;
  /** The attempt's ticket, or null if its commit failed. */
  readonly ticket: string | null;
  /** Set if no attempt is used: the delay in milliseconds, or an outage's backoff. */
  readonly postponement?: number | "outage";
}

/** A message on its way to an outcome. It comes from the broker or from the queue. */
export interface Job {
  message: Received;
  reference: string;
  readonly partition: number;
  readonly offset: string;
  /** Set for a message from the broker. */
  readonly delivery: Delivery | undefined;
  /** The failed attempts of a message from the queue. Null for a message from the broker. */
  readonly attempts: number | null;
  /** Whether no other attempt may run beside this one. */
  readonly alone: boolean;
  /** The record's timestamp, until `inbox_identify` has checked an ID derived from its position. */
  positionTime: number | undefined;
  /** The size of the largest batch that it may join. */
  limit: number;
  /** Set once only `inbox_requeue` remains to be called. */
  deferral?: Failure | "without error";
  /** An earlier attempt whose handler may have committed by itself. */
  suspectedCommit?: Failure;
  /** How often the database could not take it. This sets the backoff, and uses no attempt. */
  pauses: number;
  /** Replaces the next backoff, for a postponed message that an older schema cannot take. */
  pauseMs?: number | undefined;
  /** `skipped` is for a message from the queue that is still there. */
  status: "open" | "finished" | "skipped";
}

export function isRevoked({ delivery }: Job): boolean {
  return delivery?.revoked.aborted ?? false;
}

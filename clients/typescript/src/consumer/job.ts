import type { Received } from "./message";
import type { BrokerDelivery } from "./source";

/** A failed attempt, as `inbox_requeue` receives it. */
export interface Failure {
  readonly error: string;
  readonly trace?: string | undefined;
  readonly permanent: boolean;
  /** The attempt's ticket, or null if its commit failed. */
  readonly ticket: string | null;
  /** Set if no attempt is used: the delay in milliseconds, or an outage's backoff. */
  readonly postponement?: number | "outage";
  /** Whether the handler is known to have committed or rolled back. */
  readonly ended?: boolean;
  /** Whether another process may know the event type. */
  readonly unknownType?: boolean;
}

/** A message on its way to an outcome. It comes from the broker or from the queue. */
export interface Job {
  message: Received;
  reference: string;
  readonly partition: number;
  readonly offset: string;
  /** Set for a message from the broker. */
  readonly delivery: BrokerDelivery | undefined;
  /** The failed attempts of a message from the queue. Null for a message from the broker. */
  readonly attempts: number | null;
  /** Whether no other attempt may run beside this one. */
  readonly alone: boolean;
  /** The record's timestamp, until `inbox_identify` has checked an ID derived from its position. */
  positionTime: number | undefined;
  /** The size of the largest batch that it may join. */
  limit: number;
  /** Set once the failure of its batch has lowered `limit`. */
  split?: true;
  /** At most this many jobs with the same limit run at once. 0 if it is suspected of no crash. */
  suspectLimit: number;
  /** Set once a handler without a transaction has received it. */
  called?: true;
  /** Since when it has waited for its key's queued messages. */
  drainingSince?: number;
  /** Set if its key's later jobs follow it into the queue. */
  movesLane?: true;
  /** Set once only `inbox_requeue` remains to be called. */
  deferral?: Failure | "without error" | undefined;
  /** An earlier attempt whose handler may have committed by itself. */
  suspectedCommit?: Failure;
  /** How often the database could not take it. This sets the backoff, and uses no attempt. */
  pauses: number;
  /** How long its lane waits in memory after this batch, instead of a backoff. */
  pauseMs?: number | undefined;
  /** Set if only this process knows that it is postponed. */
  postponedInMemory?: true;
  /** `skipped` is for a message from the queue that may still be there. */
  status: "open" | "finished" | "skipped";
}

export function isRevoked({ delivery }: Job): boolean {
  return delivery?.revoked.aborted ?? false;
}

/** Whether the broker will not wait much longer for its acknowledgement. */
export function isOverdue({ delivery }: Job): boolean {
  return delivery?.leavesAt !== undefined && delivery.leavesAt <= performance.now();
}

export function hasDeferral({ deferral }: Job): boolean {
  return deferral !== undefined;
}

export function laneOf({ reference }: Job): string {
  return reference.slice(64);
}

export function finish(job: Job, advanced: boolean): void {
  job.status = advanced || job.delivery ? "finished" : "skipped";
  job.delivery?.acknowledge();
}

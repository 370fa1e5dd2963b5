export type HealthState =
  "starting" | "running" | "database_unavailable" | "broker_unavailable" | "stopped";

export interface Health {
  readonly state: HealthState;
  /** Whether the state is `running`. */
  readonly healthy: boolean;
}

/** What the consumer has last observed. @internal */
export class Status {
  stopped = false;
  databaseAvailable = true;
  /** Messages in an unreachable broker count as waiting since this time. */
  brokerUnavailableSince: Date | undefined;
  /** The same for a topic that cannot be read, while the others can. */
  incompleteSince: Date | undefined;
  /** Whether any fetch has returned. */
  fetched = false;
  /** Counts the messages that the source has not finished. */
  lag: (() => number) | undefined;
  /** Whether a process of this consumer crashed lately. */
  careful = false;
  /** Whether an operator has paused the consumer. */
  paused = false;

  health(): Health {
    const state = this.state();
    return { state, healthy: state === "running" };
  }

  private state(): HealthState {
    if (this.stopped) return "stopped";
    if (!this.databaseAvailable) return "database_unavailable";
    if (this.brokerUnavailableSince ?? this.incompleteSince) return "broker_unavailable";
    return this.fetched ? "running" : "starting";
  }
}

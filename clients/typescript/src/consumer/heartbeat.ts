/** The calls of one heartbeat's transaction. */
import type { Query, Statement } from "../database";
import type { Argument } from "./calls";
import { firstText } from "./rows";
import type { Store } from "./store";

export type HeartbeatEvent = "start" | "alive" | "progress" | "stopping" | "stop";

export interface Progress {
  waitsSince: Date | undefined;
  waiting: number | undefined;
}

interface Heartbeat {
  event: HeartbeatEvent;
  lost: number;
  progress: Progress | undefined;
  report: string;
}

/** An older schema returns only `careful`. */
export interface Response {
  careful: boolean;
  paused?: boolean;
  sequence?: number | null;
  warnings?: string[];
}

export function sendHeartbeat<Tx>(store: Store<Tx>, heartbeat: Heartbeat): Promise<Response> {
  const { progress, report } = heartbeat;
  const work = async (query: Query): Promise<Response> => {
    if (progress) await query(progressCall(store, progress));
    const careful = ["true", "1"].includes(firstText(await query(heartbeatCall(store, heartbeat))));
    if (!store.hasRuns) return { careful };
    const rows = await query(
      store.call("inbox_run_report", [
        ["uuid", store.run],
        ["text", report],
      ]),
    );
    return { ...(JSON.parse(firstText(rows)) as object), careful };
  };
  return store.reserved?.transaction(store.isMySql, work) ?? store.transaction(work);
}

function progressCall<Tx>(store: Store<Tx>, { waitsSince, waiting }: Progress): Statement {
  const noRate: Argument = ["float8", null];
  return store.call("report_consumer", [
    ["timestamptz", waitsSince?.toISOString() ?? null],
    ["bigint", waiting ?? null],
    ["text", store.settings.instance],
    ...(store.isMySql ? [noRate, noRate] : []),
  ]);
}

function heartbeatCall<Tx>(store: Store<Tx>, { event, lost }: Heartbeat): Statement {
  const instance: Argument = ["text", store.settings.instance];
  if (!store.hasRuns) {
    const known = event === "stopping" ? "alive" : event;
    return store.call("inbox_heartbeat", [instance, ["text", known], ["bigint", lost]]);
  }
  return store.call("inbox_run_heartbeat", [
    instance,
    ["uuid", store.run],
    ["text", event],
    ["bigint", lost],
    ["integer", store.settings.reportIntervalMs],
  ]);
}

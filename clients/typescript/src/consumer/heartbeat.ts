/** The calls of one heartbeat's transaction. */
import type { Query, Statement } from "../database";
import type { Argument } from "./calls";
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

export interface Response {
  careful: boolean;
  paused?: boolean;
  sequence?: number | null;
  warnings?: string[];
}

export function sendHeartbeat<Tx>(store: Store<Tx>, heartbeat: Heartbeat): Promise<Response> {
  const { event, lost, progress, report } = heartbeat;
  const work = async (query: Query): Promise<Response> => {
    if (progress) await query(progressCall(store, progress));
    const careful = await store.heartbeat(query, event, lost);
    return { ...(await store.report(query, report)), careful };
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

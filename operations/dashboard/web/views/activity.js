// The overview's charts, and their filters.

import { chart } from "../chart.js";
import { h } from "../dom.js";
import { duration } from "../format.js";
import { navigate } from "../page.js";
import { select } from "../widgets.js";

const RANGES = [["5m", "Live"], ["1h"], ["6h"], ["24h"], ["72h"]];

/**
 * @param {import("../page.js").Page} page
 * @param {Api.Overview} state
 */
export function filters(page, { destinations, consumers }) {
  const options = [
    ["", "Everything"],
    ...destinations.map(({ name }) => [`destination:${name}`, `Destination ${name}`]),
    ...consumers.map(({ name }) => [`consumer:${name}`, `Consumer ${name}`]),
  ];
  const kind = ["destination", "consumer"].find((kind) => page.query.has(kind));
  const onchange = (/** @type {{target: HTMLSelectElement}} */ { target: { value } }) => {
    const [, kind = "consumer", name] = /^(\w+):(.*)$/s.exec(value) ?? [];
    navigate(page.link({ destination: null, consumer: null, [kind]: name }));
  };
  const ranges = RANGES.map(([range, name]) => {
    const isCurrent = range === (page.query.get("range") ?? "5m");
    return h(
      "a",
      { href: page.link({ range }), id: `range-${range}`, "aria-current": isCurrent && "true" },
      name ?? range,
    );
  });
  return [
    select(
      { id: "subject", "aria-label": "Charts of", onchange },
      options,
      kind ? `${kind}:${page.query.get(kind)}` : "",
    ),
    h("nav.segments", { "aria-label": "Time range" }, ranges),
  ];
}

/**
 * Returns `history` with the figures of `state` as its last point, so that the legends state what
 * the rest of the page does.
 * @param {Api.History} history
 * @param {Api.Overview} state
 * @param {URLSearchParams} query
 * @returns {Api.History}
 */
export function endingAt(history, state, query) {
  const isTotal = !query.has("destination") && !query.has("consumer");
  const destinations = state.destinations.filter(
    (d) => isTotal || d.name === query.get("destination"),
  );
  const consumers = state.consumers.filter((c) => isTotal || c.name === query.get("consumer"));
  const last = {
    at: state.measured_at,
    enqueued_per_second: state.enqueued_per_second,
    destinations: total(
      destinations.map((d) => ({
        per_second: d.sent_per_second,
        backlog: d.waiting,
        dead: d.dead,
        oldest_seconds: d.oldest_waiting_seconds ?? 0,
        estimated: d.estimated.map((name) => (name === "waiting" ? "backlog" : name)),
        unreported: [],
      })),
    ),
    consumers: total(
      consumers.map((c) => ({
        per_second: c.applied_per_second ?? 0,
        backlog: c.waiting ?? 0,
        dead: 0,
        oldest_seconds: c.oldest_seconds ?? 0,
        estimated: [],
        unreported: [
          c.applied_per_second == null ? "per_second" : "",
          c.waiting == null ? "backlog" : "",
        ],
      })),
    ),
  };
  const at = Date.parse(last.at);
  return {
    ...history,
    until: at > Date.parse(history.until) ? last.at : history.until,
    points: [...history.points.filter((point) => Date.parse(point.at) < at), last],
  };
}

/** @param {Api.HistoryFigures[]} all */
const total = (all) =>
  all.length
    ? all.reduce((sum, one) => ({
        per_second: sum.per_second + one.per_second,
        backlog: sum.backlog + one.backlog,
        dead: sum.dead + one.dead,
        oldest_seconds: Math.max(sum.oldest_seconds, one.oldest_seconds),
        estimated: [...sum.estimated, ...one.estimated],
        unreported: [...sum.unreported, ...one.unreported],
      }))
    : null;

/**
 * @param {Api.History} history
 * @param {number} room
 * @param {number | undefined} cursor
 * @param {(index?: number) => void} onCursor
 */
export function charts({ points, since, until, step_seconds: step }, room, cursor, onCursor) {
  const [times, to] = [points.map((point) => Date.parse(point.at)), Date.parse(until)];
  // A young server has less than the live range, and its chart starts with what there is.
  const from =
    step < 60
      ? Math.max(Date.parse(since), Math.min(times[0] ?? to, to - 30000))
      : Date.parse(since);
  const width = Math.max(200, Math.floor(room > 880 ? (room - 34 - 40) / 3 : room - 34));
  const shared = { width, from, to, times, gap: step * 2500, cursor, onCursor };
  /** @type {(name: string, color: string, of: "destinations" | "consumers", figure: "per_second" | "backlog" | "dead" | "oldest_seconds") => import("../chart.js").Chart["series"][0]} */
  const line = (name, color, of, figure) => ({
    name,
    color,
    // A sum without the consumers that report nothing is only a lower bound, and 0 is none.
    values: points.map(({ [of]: figures }) =>
      figures?.unreported.includes(figure) ? figures[figure] || undefined : figures?.[figure],
    ),
    marks: points.map(({ [of]: figures }) =>
      figures?.unreported.includes(figure) ? "≥ " : figures?.estimated.includes(figure) ? "~" : "",
    ),
  });
  const enqueued = {
    name: "Enqueued",
    color: "none",
    values: points.map((point) => point.enqueued_per_second),
  };
  const ages = [
    line("Relay", "waiting", "destinations", "oldest_seconds"),
    line("Consumers", "ok", "consumers", "oldest_seconds"),
  ];
  const oldest = Math.max(0, ...ages.flatMap(({ values }) => values.map((value) => value ?? 0)));
  return [
    chart({
      ...shared,
      title: "Messages per second",
      series: [
        line("Sent", "waiting", "destinations", "per_second"),
        line("Applied", "ok", "consumers", "per_second"),
        enqueued,
      ],
    }),
    chart({
      ...shared,
      title: "Backlog",
      series: [
        line("Relay", "waiting", "destinations", "backlog"),
        line("Consumers", "ok", "consumers", "backlog"),
        line("Dead at the relay", "error", "destinations", "dead"),
      ],
    }),
    chart({
      ...shared,
      title: "Oldest waiting message",
      series: ages,
      format: duration,
      unit: oldest > 7200 ? 3600 : oldest > 120 ? 60 : 1,
    }),
  ];
}

// The charts, and their filters.

import { get } from "../api.js";
import { chart } from "../chart.js";
import { h } from "../dom.js";
import { duration } from "../format.js";
import { places } from "../lifecycle.js";
import { card } from "../widgets.js";
import { placeFilter } from "./place.js";

const RANGES = [["5m", "Live"], ["1h"], ["6h"], ["24h"], ["72h"]];

/**
 * Loads the history while `page` is open. Returns a function that draws it.
 * @param {import("../page.js").Page} page
 * @param {string} [only] a consumer. Without one, the user chooses
 * @returns {(state: Api.Overview) => HTMLElement}
 */
export function followActivity(page, only) {
  /** @type {Api.History | undefined} */
  let history;
  /** @type {number | undefined} */
  let cursor;
  const onCursor = (/** @type {number | undefined} */ index) => {
    cursor = index;
    page.redraw();
  };
  const [range, destination] = [page.query.get("range") ?? "5m", page.query.get("destination")];
  const consumer = only ?? page.query.get("consumer");
  const query = { range, destination, consumer, paired: consumer && "true" };
  page.load(async () => (history = await get("history", query)), range === "5m" ? 2 : 30);
  return (state) => {
    const sides =
      destination || consumer
        ? {
            destinations: state.destinations.filter((d) =>
              consumer ? d.consumer === consumer : d.name === destination,
            ),
            consumers: state.consumers.filter((c) => c.name === consumer),
          }
        : state;
    const shown = history && endingAt(history, { ...state, ...sides });
    return card(
      "Activity",
      [!only && placeFilter(page, places(state)), rangeFilter(page)],
      h("div.charts", shown && charts(shown, page.root.clientWidth, cursor, onCursor)),
    );
  };
}

/** @param {import("../page.js").Page} page */
function rangeFilter(page) {
  const ranges = RANGES.map(([range, name]) => {
    const isCurrent = range === (page.query.get("range") ?? "5m");
    return h(
      "a",
      { href: page.link({ range }), id: `range-${range}`, "aria-current": isCurrent && "true" },
      name ?? range,
    );
  });
  return h("nav.segments", { "aria-label": "Time range" }, ranges);
}

/**
 * Returns `history` with the figures of `state` as its last point, so that the legends state what
 * the rest of the page does.
 * @param {Api.History} history
 * @param {Api.Overview} state
 * @returns {Api.History}
 */
function endingAt(history, state) {
  const { destinations, consumers } = state;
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
        dead: c.dead,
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
function charts({ points, since, until, step_seconds: step }, room, cursor, onCursor) {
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
  const [atRelay, atConsumers] = [
    line("Dead", "error", "destinations", "dead"),
    line("Dead", "error", "consumers", "dead"),
  ];
  const dead = {
    ...atRelay,
    values: atRelay.values.map((value, at) =>
      value == null ? atConsumers.values[at] : value + (atConsumers.values[at] ?? 0),
    ),
    marks: atRelay.marks?.map((mark, at) => atConsumers.marks?.[at] || mark),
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
        dead,
      ],
    }),
    chart({
      ...shared,
      title: "Oldest in the backlog",
      series: ages,
      format: duration,
      unit: oldest > 7200 ? 3600 : oldest > 120 ? 60 : 1,
    }),
  ];
}

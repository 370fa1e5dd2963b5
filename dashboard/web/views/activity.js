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
  /** @type {(name: string, color: string, of: "destinations" | "consumers", figure: keyof Api.HistoryFigures) => import("../chart.js").Chart["series"][0]} */
  const line = (name, color, of, figure) => ({
    name,
    color,
    values: points.map((point) => point[of]?.[figure]),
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
        line("Dead", "error", "destinations", "dead"),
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

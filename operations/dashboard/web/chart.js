// Charts over time, with axes. The legend shows the latest values, or those under the pointer.

import { h } from "./dom.js";
import { compact, number, stamp, zone } from "./format.js";

const [HEIGHT, LEFT, RIGHT, TOP, BOTTOM] = [168, 46, 8, 10, 24];
/** Distances of the time axis' labels, in seconds. */
const TIME_STEPS = [
  10, 15, 30, 60, 120, 300, 600, 900, 1800, 3600, 7200, 10800, 21600, 43200, 86400,
];

/**
 * @typedef {object} Chart
 * @property {string} title
 * @property {number} width in pixels
 * @property {number} from in milliseconds, like the other times
 * @property {number} to
 * @property {number} gap points further apart are not connected
 * @property {number[]} times
 * @property {{name: string, color: string, values: (number | undefined)[], marks?: string[]}[]} series
 *   A mark stands before the value in the legend.
 * @property {(value: number) => string} [format]
 * @property {number} [unit] the axis has round multiples of it
 * @property {number} [cursor] the index of the point to show
 * @property {(index?: number) => void} onCursor
 */

/**
 * Returns round values from 0 to at least `max`.
 * @param {number} max
 */
function valueTicks(max, unit = 1) {
  const rough = Math.max(max / unit, 2) / 3;
  const power = 10 ** Math.floor(Math.log10(rough));
  const step =
    Math.max(1, power * ([1, 2, 5].find((factor) => factor * power >= rough) ?? 10)) * unit;
  return Array.from({ length: Math.max(2, Math.ceil(max / step)) + 1 }, (_, index) => index * step);
}

/** @param {Chart} chart */
function timeTicks({ from, to, width }) {
  const step =
    1000 * (TIME_STEPS.find((seconds) => (to - from) / seconds / 1000 <= width / 90) ?? 86400);
  const zone = new Date(to).getTimezoneOffset() * 60000;
  const ticks = [];
  for (let at = Math.ceil((from - zone) / step) * step + zone; at <= to; at += step) {
    const clock = stamp(at).slice(11, step < 60000 ? 19 : 16);
    ticks.push({ at, text: clock === "00:00" ? stamp(at).slice(5, 10) : clock });
  }
  return ticks;
}

/** @param {Chart} chart */
export function chart(chart) {
  const { title, width, from, to, times, cursor, onCursor, format } = chart;
  const series = chart.series.filter(({ values }) => values.some((value) => value !== undefined));
  const ticks = valueTicks(
    Math.max(0, ...series.flatMap(({ values }) => values.map((value) => value ?? 0))),
    chart.unit,
  );
  const x = (/** @type {number} */ at) =>
    LEFT + (Math.max(0, at - from) / (to - from)) * (width - LEFT - RIGHT);
  const y = (value = 0) =>
    HEIGHT - BOTTOM - (value / (ticks.at(-1) ?? 1)) * (HEIGHT - TOP - BOTTOM);
  const shown = Math.min(cursor ?? Infinity, times.length - 1);
  const shownAt = times[shown] ?? to;

  const lines = series.map(({ color, values }) => {
    /** @type {number[][][]} */
    const runs = [];
    times.forEach((at, index) => {
      if (values[index] === undefined) return;
      if (values[index - 1] === undefined || at - (times[index - 1] ?? 0) > chart.gap)
        runs.push([]);
      runs.at(-1)?.push([Math.round(x(at) * 10) / 10, Math.round(y(values[index]) * 10) / 10]);
    });
    const area = runs.map((run) => `M${run[0]?.[0]},${y()}L${run.join("L")}V${y()}z`);
    return h(
      `g.series.${color}`,
      h("path.area", { d: area.join("") }),
      h("path.line", { d: runs.map((run) => `M${run.join("L")}h0`).join("") }),
      values[shown] !== undefined && h("circle", { cx: x(shownAt), cy: y(values[shown]), r: 3 }),
    );
  });
  const onpointermove = (/** @type {PointerEvent} */ { offsetX }) => {
    const distances = times.map((at) => Math.abs(x(at) - offsetX));
    onCursor(distances.indexOf(Math.min(...distances)));
  };
  const onkeydown = (/** @type {KeyboardEvent} */ { key }) => {
    if (key === "ArrowLeft" || key === "ArrowRight")
      onCursor(Math.max(0, shown + (key === "ArrowLeft" ? -1 : 1)));
  };
  const [onblur, description] = [
    () => onCursor(),
    `${title} over time. The arrow keys select a time.`,
  ];
  const plot = h(
    "svg",
    {
      width,
      height: HEIGHT,
      role: "img",
      tabindex: 0,
      "aria-label": description,
      onpointermove,
      onkeydown,
      onblur,
      onpointerleave: onblur,
    },
    ticks.map((tick) => [
      h("line.grid", { x1: LEFT, x2: width - RIGHT, y1: y(tick), y2: y(tick) }),
      h("text.value", { x: LEFT - 8, y: y(tick) + 4 }, (format ?? compact)(tick)),
    ]),
    timeTicks(chart).map(
      ({ at, text }) => x(at) < width - 24 && h("text.time", { x: x(at), y: HEIGHT - 6 }, text),
    ),
    cursor !== undefined && h("line.cursor", { x1: x(shownAt), x2: x(shownAt), y1: TOP, y2: y() }),
    lines.reverse(),
  );
  const legend = series.map(({ name, color, values, marks }) =>
    h(
      `li.${color}`,
      name,
      " ",
      h(
        "strong",
        values[shown] === undefined
          ? "–"
          : (marks?.[shown] ?? "") + (format ?? number)(values[shown]),
      ),
    ),
  );
  const when =
    cursor !== undefined && h("span.muted", `${stamp(shownAt).slice(5, 19)} ${zone(shownAt)}`);
  return h("figure.chart", h("figcaption", h("h3", title), when), plot, h("ul.legend", legend));
}

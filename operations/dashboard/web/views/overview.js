// The overview: what needs attention, the totals, their charts, and each destination and consumer.

import { get, href } from "../api.js";
import { h } from "../dom.js";
import { ago, count, duration, figure, number, prose } from "../format.js";
import { refresh } from "../page.js";
import { followOverview } from "../state.js";
import { card, empty, heading, healthBadge, loading, table, tally } from "../widgets.js";
import { charts, endingAt, filters } from "./activity.js";
import { causes, checks, headline } from "./verdict.js";

/** @type {{failures?: Api.FailureList, doctor?: Api.Diagnosis}} Kept, so that a filter does not blank the page. */
const data = {};

/** @param {import("../page.js").Page} page */
export function overview(page) {
  /** @type {Api.History | undefined} */
  let history;
  /** @type {number | undefined} */
  let cursor;
  const onCursor = (/** @type {number | undefined} */ index) => {
    cursor = index;
    page.redraw();
  };
  const latest = followOverview(page);
  page.show(() => {
    const [state, { failures, doctor }] = [latest(), data];
    const relays = state?.relays.filter((relay) => relay.alive).length;
    const subtitle = state
      ? [`${count(relays ?? 0, "relay")} running · measured `, ago(state.measured_at)]
      : "Loading…";
    if (!state) return [heading("Overview", subtitle), page.problems(), loading(page)];
    return [
      heading("Overview", subtitle),
      page.problems(),
      headline(state.verdict),
      failures && causes(failures, state),
      totals(state),
      card(
        "Activity",
        filters(page, state),
        h(
          "div.charts",
          history &&
            charts(endingAt(history, state, page.query), page.root.clientWidth, cursor, onCursor),
        ),
      ),
      destinationTable(state.destinations),
      consumerTable(state.consumers),
      doctor &&
        checks(doctor, state.verdict, () =>
          page
            .once(async () => (data.doctor = await get("doctor", { fresh: "true" })))
            .then(refresh),
        ),
    ];
  });
  const [range, destination, consumer] = ["range", "destination", "consumer"].map((name) =>
    page.query.get(name),
  );
  page.load(
    async () => (history = await get("history", { range, destination, consumer })),
    (range ?? "5m") === "5m" ? 2 : 30,
  );
  page.load(async () => (data.failures = await get("failures")), 3);
  page.load(async () => (data.doctor = await get("doctor")), 10);
}

/** @param {Api.Overview} state */
function totals({ enqueued_per_second: enqueued, destinations, consumers }) {
  const sum = (/** @type {(d: Api.Destination) => number} */ of) =>
    destinations.reduce((total, d) => total + of(d), 0);
  const isEstimate = (/** @type {string} */ name) =>
    destinations.some((d) => d.estimated.includes(name));
  const letters = consumers.reduce((total, c) => total + c.dead, 0);
  const dead = sum((d) => d.dead) + letters;
  const oldest = Math.max(0, ...destinations.map((d) => d.oldest_waiting_seconds ?? 0));
  /** @type {(name: string, value: string, note: string, tone?: string) => HTMLElement} */
  const tile = (name, value, note, tone = "plain") =>
    h(`div.card.${tone}`, h("dt", name), h("dd", value, h("small", note)));
  return h(
    "dl.totals",
    tile("Enqueued", number(enqueued), "per second"),
    tile("Sent", number(sum((d) => d.sent_per_second)), "per second"),
    tile(
      "Backlog",
      figure(
        sum((d) => d.waiting),
        isEstimate("waiting"),
      ),
      oldest >= 1 ? `oldest ${duration(oldest)}` : "waiting",
    ),
    tile(
      "Dead",
      figure(dead, isEstimate("dead")),
      letters ? `${number(letters)} at consumers` : dead === 1 ? "message" : "messages",
      dead ? "error" : "plain",
    ),
  );
}

/** @param {Api.Health} health */
const stateCell = (health) =>
  h("div.state", healthBadge(health), h("span.muted", prose(health.summary)));

/** @param {Api.Destination[]} destinations */
function destinationTable(destinations) {
  const rows = destinations.map((d) => [
    h("a.name", { href: href("messages", { destination: d.name }) }, d.name),
    stateCell(d.health),
    number(d.sent_per_second),
    figure(d.waiting, !d.waiting_exact),
    duration(d.oldest_waiting_seconds),
    duration(d.empty_in_seconds),
    tally(d.dead, href("failures", { destination: d.name }), "error", d.estimated.includes("dead")),
    d.relay ?? "–",
  ]);
  const columns = [
    "Destination",
    "State",
    "#Sent/s",
    "#Backlog",
    "#Oldest",
    "#Empty in",
    "#Dead",
    "#Led by",
  ];
  return (
    rows.length > 0 &&
    card("Destinations", h("a", { href: "destinations" }, "Manage"), table(columns, rows))
  );
}

/** @param {Api.Consumer[]} consumers */
function consumerTable(consumers) {
  const rows = consumers.map((c) => [
    h("span.name", c.name),
    stateCell(c.health),
    number(c.applied_per_second),
    number(c.waiting),
    duration(c.oldest_seconds),
    duration(c.empty_in_seconds),
    tally(c.dead, href("failures", { consumer: c.name }), "error"),
    c.silent_seconds
      ? `${duration(c.silent_seconds)} ago`
      : c.health.state === "unknown"
        ? "–"
        : "Recently",
  ]);
  const none = empty(
    "none",
    "No consumer is known",
    prose("Add an `[[inbox]]` for each consumer database to follow messages to the end."),
  );
  return card(
    "Consumers",
    null,
    rows.length
      ? table(
          [
            "Consumer",
            "State",
            "#Applied/s",
            "#Backlog",
            "#Oldest",
            "#Empty in",
            "#Dead",
            "#Reported",
          ],
          rows,
        )
      : none,
  );
}

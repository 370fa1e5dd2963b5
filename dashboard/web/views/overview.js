// The overview: what needs attention, the totals, their charts, and each destination and consumer.

import { get, href } from "../api.js";
import { h } from "../dom.js";
import { ago, count, duration, label, number, prose } from "../format.js";
import { icon } from "../icons.js";
import {
  button,
  card,
  empty,
  heading,
  healthBadge,
  loading,
  notice,
  table,
  tally,
} from "../widgets.js";
import { charts, filters } from "./activity.js";

/** @type {{state?: Api.Overview, failures?: Api.FailureList, doctor?: Api.Diagnosis}} Kept, so that a filter does not blank the page. */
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
  page.show(() => {
    const { state, failures, doctor } = data;
    const relays = state?.relays.filter((relay) => relay.alive).length;
    const subtitle = state
      ? [`${count(relays ?? 0, "relay")} running · measured `, ago(state.measured_at)]
      : "Loading…";
    if (!state) return [heading("Overview", subtitle), page.problems(), loading(page)];
    return [
      heading("Overview", subtitle),
      page.problems(),
      attention(state, failures),
      totals(state, failures),
      card(
        "Activity",
        filters(page, state),
        h("div.charts", history && charts(history, page.root.clientWidth, cursor, onCursor)),
      ),
      destinationTable(state.destinations),
      consumerTable(state.consumers),
      doctor &&
        findings(doctor, () =>
          page.once(async () => (data.doctor = await get("doctor", { fresh: "true" }))),
        ),
    ];
  });
  const [range, destination, consumer] = ["range", "destination", "consumer"].map((name) =>
    page.query.get(name),
  );
  page.load(async () => (data.state = await get("overview")), 2);
  page.load(
    async () => (history = await get("history", { range, destination, consumer })),
    (range ?? "5m") === "5m" ? 2 : 30,
  );
  page.load(async () => (data.failures = await get("failures")), 3);
  page.load(async () => (data.doctor = await get("doctor")), 10);
}

/**
 * @param {Api.Overview} state
 * @param {Api.FailureList} [list]
 */
function attention({ destinations, consumers, unrouted }, list) {
  /** @type {(tone: Api.Severity, title: string, detail: import("../dom.js").Child, url: string) => HTMLElement} */
  const row = (tone, title, detail, url) =>
    h(
      `a.issue.${tone}`,
      { href: url },
      icon(tone),
      h("div.grow", h("strong", title), h("p", detail)),
      icon("next"),
    );
  const needsAttention = (/** @type {{health: Api.Health}} */ { health }) =>
    health.severity !== "ok" && health.state !== "failures";
  const groups = list?.failures ?? [];
  const rows = [
    ...destinations.filter(needsAttention).map(({ name, health }) => {
      const url =
        health.state === "retrying"
          ? href("messages", { destination: name, state: "retrying" })
          : "destinations";
      return row(
        health.severity,
        `Destination ${name}: ${label(health.state).toLowerCase()}`,
        prose(health.summary),
        url,
      );
    }),
    ...groups.slice(0, 3).map(({ id, messages, destination, consumer, cause }) => {
      const where = destination
        ? `could not be delivered to ${destination}`
        : `could not be applied by ${consumer}`;
      return row("error", `${count(messages)} ${where}`, h("span.mono", cause), `failures/${id}`);
    }),
    ...(groups.length > 3
      ? [row("error", count(groups.length - 3, "more cause"), "Show all failures.", "failures")]
      : []),
    ...consumers
      .filter(needsAttention)
      .map(({ name, health }) =>
        row(
          health.severity,
          `Consumer ${name}: ${health.state}`,
          health.summary,
          href(".", { consumer: name }),
        ),
      ),
    ...unrouted
      .slice(0, 3)
      .map(({ topic, messages }) =>
        row(
          "warning",
          `${count(messages)} of ${topic} went nowhere`,
          prose(
            "No destination covers this topic. Add it to one, then run `outbox unrouted resend`.",
          ),
          href("messages", { topic }),
        ),
      ),
  ];
  if (rows.length) return h("section.card.issues", { "aria-label": "Needs attention" }, rows);
  if (!destinations.length)
    return notice(
      "warning",
      "There is no destination yet. Start `outbox relay`, which creates the configured ones.",
    );
  const isWell =
    list && [...destinations, ...consumers].every(({ health }) => health.severity === "ok");
  return (
    isWell && notice("ok", h("strong", "Everything is flowing. No message is stuck or has failed."))
  );
}

/**
 * @param {Api.Overview} state
 * @param {Api.FailureList} [failures]
 */
function totals({ enqueued_per_second: enqueued, destinations }, failures) {
  const sum = (/** @type {(d: Api.Destination) => number} */ of) =>
    destinations.reduce((total, d) => total + of(d), 0);
  const oldest = Math.max(0, ...destinations.map((d) => d.oldest_seconds ?? 0));
  /** @type {(name: string, value?: number, note?: string, tone?: string) => HTMLElement} */
  const tile = (name, value, note, tone = "plain") =>
    h(`div.card.${tone}`, h("dt", name), h("dd", number(value), h("small", note)));
  return h(
    "dl.totals",
    tile("Enqueued", enqueued, "per second"),
    tile(
      "Sent",
      sum((d) => d.sent_per_second),
      "per second",
    ),
    tile(
      "Backlog",
      sum((d) => d.pending + d.retrying + d.parked),
      oldest >= 1 ? `oldest ${duration(oldest)}` : "waiting",
    ),
    tile(
      "Failed",
      failures?.total,
      count(failures?.failures.length ?? 0, "cause"),
      failures?.total ? "error" : "plain",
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
    (d.pending_exact ? "" : "~") + number(d.pending + d.retrying + d.parked),
    duration(d.oldest_seconds),
    duration(d.empty_in_seconds),
    tally(d.dead, href("failures", { destination: d.name }), "error"),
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
        ? "Never"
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

/**
 * @param {Api.Diagnosis} diagnosis
 * @param {() => void} onclick
 */
function findings({ findings, checked_at: at }, onclick) {
  const row = (/** @type {Api.Finding} */ { severity, text, hint }) =>
    h(
      `div.issue.${severity}`,
      icon(severity),
      h(
        "div.grow",
        h("div", prose(text.charAt(0).toUpperCase() + text.slice(1))),
        hint && h("p", h("strong", "Fix: "), prose(hint)),
      ),
    );
  const passed = findings.filter(({ severity }) => severity === "ok");
  return card(
    "Doctor",
    [h("span.muted", "Checked ", ago(at)), button("Check again", "resend", { onclick })],
    findings.filter(({ severity }) => severity !== "ok").map(row),
    passed.length > 0 &&
      h("details.passed", h("summary", `${count(passed.length, "check")} passed`), passed.map(row)),
  );
}

// The destinations, to pause and resume, and the relays that lead them.

import { call, href } from "../api.js";
import { h } from "../dom.js";
import { count, duration, figure, number, prose } from "../format.js";
import { refresh } from "../page.js";
import { retryButton } from "../repair.js";
import { canAct, readOnlyHint } from "../session.js";
import { followOverview } from "../state.js";
import {
  badge,
  button,
  card,
  confirm,
  empty,
  facts,
  heading,
  healthBadge,
  loading,
  table,
  tally,
} from "../widgets.js";

/** @param {import("../page.js").Page} page */
export function destinations(page) {
  const latest = followOverview(page);
  page.show(() => {
    const state = latest();
    return [
      heading(
        "Destinations",
        "Where messages go. A paused destination keeps its messages until it is resumed.",
      ),
      page.problems(),
      readOnlyHint(),
      state ? [state.destinations.map(destination), relays(state)] : loading(page),
    ];
  });
}

/** @param {Api.Destination} d */
function destination(d) {
  const counts = /** @type {const} */ ([
    "pending",
    "retrying",
    "parked",
    "scheduled",
    "dead",
    "expired",
  ]).map((state) =>
    h(
      "div",
      h("dt", state),
      h(
        "dd",
        tally(
          d[state],
          href("messages", { destination: d.name, state }),
          state === "dead" ? "error" : "plain",
          d.estimated.includes(state),
        ),
      ),
    ),
  );
  const toggle =
    canAct() &&
    button(d.paused ? "Resume" : "Pause", d.paused ? "play" : "pause", {
      onclick: () => confirmToggle(d),
    });
  return card(
    d.name,
    [healthBadge(d.health), retryButton(d), toggle],
    h("dl.counts", h("div", h("dt", "Sent/s"), h("dd", number(d.sent_per_second))), counts),
    facts([
      ["State", prose(d.health.summary)],
      ["Waiting", d.waiting ? waiting(d) : null],
      ["Topics", h("span.mono", d.topics.join(", "))],
      ["Broker", h("span.mono", d.broker)],
      ["Led by", d.relay ?? "No relay"],
      [
        "Blocked keys",
        d.blocked_keys ? figure(d.blocked_keys, d.estimated.includes("blocked_keys")) : null,
      ],
    ]),
  );
}

/** @param {Api.Destination} d */
function waiting(d) {
  const resending = figure(d.resending, d.estimated.includes("resending"));
  return [
    figure(d.waiting, !d.waiting_exact),
    d.resending > 0 && `, of which ${resending} in a resend`,
    `, the oldest for ${duration(d.oldest_waiting_seconds)}`,
  ];
}

/** @param {Api.Destination} d */
function confirmToggle({ name, paused, waiting, waiting_exact: isExact }) {
  const verb = paused ? "Resume" : "Pause";
  const text = paused
    ? `The relay continues where it stopped, with ${isExact ? "" : "about "}${count(waiting, "waiting message")}.`
    : "The relay stops sending within a second. New messages wait, and none is lost.";
  confirm(`${verb} delivery to ${name}?`, text, `${verb} ${name}`, () =>
    call("POST", `destinations/${name}/${verb.toLowerCase()}`).finally(refresh),
  );
}

/** @param {Api.Overview} state */
function relays({ relays, destinations }) {
  const rows = relays.map(({ name, alive, silent_seconds: silent }) => [
    h("span.name", name),
    alive ? badge("none", "Running") : badge("none", "Gone"),
    destinations.flatMap((d) => (d.relay === name ? [d.name] : [])).join(", ") || "–",
    `${duration(Math.round(silent))} ago`,
  ]);
  const none = empty(
    "warning",
    "No relay is running",
    prose("Nothing is delivered until you start `outbox relay`."),
  );
  return card(
    "Relays",
    null,
    rows.length ? table(["Relay", "State", "Leads", "#Last heartbeat"], rows) : none,
  );
}

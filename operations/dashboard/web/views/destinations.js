// The destinations, to pause and resume, and the relays that lead them.

import { h } from "../dom.js";
import { duration, prose } from "../format.js";
import { consumerPath, places } from "../lifecycle.js";
import { readOnlyHint } from "../session.js";
import { followOverview } from "../state.js";
import { badge, card, empty, heading, loading, table } from "../widgets.js";
import { placeCard } from "./place.js";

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
      state ? [places(state).map(destination), relays(state)] : loading(page),
    ];
  });
}

/** @param {import("../lifecycle.js").Place} place */
function destination(place) {
  const link =
    place.consumers.length > 0 &&
    h("a.button", { href: consumerPath(place.name) }, "Show the consumer");
  return place.destinations.length > 0 && placeCard(place, place.name, link);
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

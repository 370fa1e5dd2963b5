// The overview: what needs attention, the totals, their charts, and each destination and consumer.

import { get, href } from "../api.js";
import { h } from "../dom.js";
import { ago, count, duration, figure, number } from "../format.js";
import { TONES, oldest, places, sum, total } from "../lifecycle.js";
import { refresh } from "../page.js";
import { followFailures, followOverview } from "../state.js";
import { card, heading, loading } from "../widgets.js";
import { followActivity } from "./activity.js";
import { placeTable } from "./place.js";
import { causes, checks, headline } from "./verdict.js";

/** @type {Api.Diagnosis | undefined} Kept, so that a filter does not blank the page. */
let doctor;

/** @param {import("../page.js").Page} page */
export function overview(page) {
  const [latest, failures, activity] = [
    followOverview(page),
    followFailures(page),
    followActivity(page),
  ];
  page.show(() => {
    const state = latest();
    const relays = state?.relays.filter((relay) => relay.alive).length;
    const subtitle = state
      ? [`${count(relays ?? 0, "relay")} running · measured `, ago(state.measured_at)]
      : "Loading…";
    if (!state) return [heading("Overview", subtitle), page.problems(), loading(page)];
    const all = places(state);
    return [
      heading("Overview", subtitle),
      page.problems(),
      headline(state.verdict),
      causes(failures(), state),
      totals(state),
      activity(state),
      all.length > 0 && card("Destinations and consumers", null, placeTable(all)),
      doctor &&
        checks(doctor, state.verdict, () =>
          page.once(async () => (doctor = await get("doctor", { fresh: "true" }))).then(refresh),
        ),
    ];
  });
  page.load(async () => (doctor = await get("doctor")), 10);
}

/** @param {Api.Overview} state */
function totals(state) {
  /** @type {(name: string, value: string | Node, note: string, tone?: string) => HTMLElement} */
  const tile = (name, value, note, tone = "plain") =>
    h(`div.card.${tone}`, h("dt", name), h("dd", value, h("small", note)));
  /** @type {(name: string, of: "retrying" | "dead") => HTMLElement} */
  const failed = (name, of) => {
    const note = `${figure(...total({ ...state, destinations: [] }, of))} at consumers`;
    const [value, isEstimate] = total(state, of);
    const link = h("a", { href: href("failures", { state: of }) }, figure(value, isEstimate));
    return value ? tile(name, link, note, TONES[of]) : tile(name, "0", "messages");
  };
  const applied = state.consumers.map((c) => c.applied_per_second);
  const age = oldest(state);
  return h(
    "dl.totals",
    tile("Enqueued", number(state.enqueued_per_second), "per second"),
    tile("Sent", number(sum(state.destinations.map((d) => d.sent_per_second))), "per second"),
    tile(
      "Applied",
      applied.some((rate) => rate != null) ? number(sum(applied)) : "–",
      "per second",
    ),
    tile(
      "Backlog",
      figure(...total(state, "backlog")),
      age >= 1 ? `oldest ${duration(age)}` : "messages",
    ),
    failed("Retrying", "retrying"),
    failed("Dead", "dead"),
  );
}

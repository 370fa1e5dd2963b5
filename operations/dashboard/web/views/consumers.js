// The consumers, and one of them with its failures, event types and processes.

import { get, href } from "../api.js";
import { h } from "../dom.js";
import { ago, duration, milliseconds, number, prose } from "../format.js";
import { icon } from "../icons.js";
import { places } from "../lifecycle.js";
import { rerunForm } from "../rerun.js";
import { canAct, readOnlyHint } from "../session.js";
import { followFailures, followOverview } from "../state.js";
import { button, card, empty, heading, loading, table, tally } from "../widgets.js";
import { followActivity } from "./activity.js";
import { failureCard, isAt } from "./failures.js";
import { placeCard, placeTable } from "./place.js";

/** Groups of failures on a consumer's page. Its counts link to the others. */
const FAILURES_MAX = 3;

/** @param {import("../page.js").Page} page */
export function consumers(page) {
  const latest = followOverview(page);
  page.show(() => {
    const state = latest();
    const all = state && places(state).filter((place) => place.consumers.length);
    const none = empty(
      "none",
      "No consumer is known",
      prose("Add an `[[inbox]]` for each consumer database to follow messages to the end."),
    );
    return [
      heading("Consumers", "The services whose handlers apply the messages."),
      page.problems(),
      all ? h("div.card", all.length ? placeTable(all) : none) : loading(page),
    ];
  });
}

/** @param {import("../page.js").Page} page */
export function consumer(page) {
  // Unlike `decodeURIComponent`, this accepts a malformed URL.
  const name = new URLSearchParams(`name=${page.id}`).get("name") ?? "";
  /** @type {Api.ConsumerDetail | undefined} */
  let detail;
  const [latest, failures] = [followOverview(page), followFailures(page)];
  const activity = followActivity(page, name);
  page.show(() => {
    const state = latest();
    const place = state && places(state).find((one) => one.consumers[0]?.name === name);
    const top = [
      h("a.back", { href: "consumers" }, icon("back"), "Consumers"),
      heading(name, ["Consumer", state && [" · measured ", ago(state.measured_at)]]),
      page.problems(),
    ];
    if (!place || !detail) return [top, loading(page)];
    const onclick = () => rerunForm(name, detail?.types.map((one) => one.type) ?? []);
    const rerun =
      canAct() && place.consumers[0]?.has_queue && button("Rerun", "rerun", { onclick });
    const own = failures().groups.filter((group) => isAt(group, place));
    return [
      top,
      readOnlyHint(),
      placeCard(place, "Messages", rerun),
      own.slice(0, FAILURES_MAX).map((group) => failureCard(group, true)),
      types(detail),
      processes(detail.processes),
      activity(state),
    ];
  });
  page.load(async () => (detail = await get(`consumers/${page.id}`)), 2);
}

/** @param {Api.ConsumerDetail} detail */
function types({ name, types }) {
  const all = types.reduce((sum, one) => sum + one.total_ms, 0) || 1;
  const rows = types.map(({ type, topic, applied, failed, total_ms: spent, max_ms: longest }) => [
    h("span.name", type),
    h("span.mono.muted", topic),
    h(
      "div.progress.share",
      h("progress", { value: spent, max: all, "aria-label": `Share of ${type}` }),
      h("small", `${Math.round((100 * spent) / all)} %`),
    ),
    number(applied),
    tally(failed, href("failures", { consumer: name, type }), "error"),
    applied + failed ? milliseconds(spent / (applied + failed)) : "–",
    milliseconds(longest),
  ]);
  const columns = [
    "Type",
    "Topic",
    "Share of the time",
    "#Applied",
    "#Failed attempts",
    "#Mean",
    "#Longest",
  ];
  return (
    rows.length > 0 &&
    card("Event types", h("span.muted", "Since the processes started"), table(columns, rows))
  );
}

/** @param {Api.Process[]} processes */
function processes(processes) {
  const running = (/** @type {Api.RunningMessage} */ { id, type, seconds }) =>
    h(
      "div",
      h("a", { href: `messages/${id}` }, type || id),
      h("span.muted", ` for ${duration(seconds)}`),
    );
  const rows = processes.map((p) => [
    h("span.name.subject", p.name),
    p.source ?? "–",
    p.longest_running.length ? p.longest_running.map(running) : "–",
    p.workers == null ? "–" : number(p.running),
    number(p.workers),
    number(p.applied_per_second),
    ago(p.started_at),
    ago(p.reported_at),
  ]);
  const columns = [
    "Process",
    "Reads",
    "Longest running",
    "#Running",
    "#Workers",
    "#Done/s",
    "#Started",
    "#Reported",
  ];
  const none = empty("none", "No process has reported recently");
  return card("Processes", null, rows.length ? table(columns, rows) : none);
}

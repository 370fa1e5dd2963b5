// The timers that are waiting, and one timer with its message.

import { call, get, href } from "../api.js";
import { h, submit } from "../dom.js";
import { count, time } from "../format.js";
import { icon } from "../icons.js";
import { navigate } from "../page.js";
import { payloadView } from "../payload.js";
import { canAct, readOnlyHint } from "../session.js";
import {
  badge,
  button,
  card,
  confirm,
  empty,
  facts,
  field,
  heading,
  loading,
  notice,
  table,
} from "../widgets.js";

/** @param {Api.Timer} timer */
const due = ({ fire_at: at }) => (at ? time(at) : "A relay has yet to compute it");

/** @param {Api.Timer} timer */
const repeats = ({ cron, time_zone: zone }) => cron && [h("code", cron), ` ${zone ?? "UTC"}`];

/** @param {import("../page.js").Page} page */
export function timers(page) {
  /** @type {Api.TimerPage | undefined} */
  let found;
  const prefix = page.query.get("prefix");
  const form = () =>
    h(
      "form.filters",
      { onsubmit: submit((fields) => navigate(href("timers", fields))) },
      field("Name starts with", h("input", { name: "prefix", id: "prefix", value: prefix })),
      h("div.actions", button("Search", "search", { type: "submit" }, "primary")),
    );
  page.show(() => {
    const top = heading(
      "Timers",
      "Messages that wait under a name. A relay enqueues each one when it is due.",
    );
    if (!found) return [top, page.problems(), loading(page)];
    const rows = found.timers.map((timer) => [
      h("div.clip", h("a.name", { href: href("timers/detail", { name: timer.name }) }, timer.name)),
      timer.problem ? badge("error", "Cannot fire") : due(timer),
      repeats(timer) ?? "–",
      h("div.mono.clip", timer.topic),
    ]);
    const total = `${found.more ? "More than " : ""}${count(found.waiting, "timer")} in all`;
    const none = prefix ? "No name starts with this text." : "No service has set one.";
    return [
      top,
      page.problems(),
      h("div.card", form()),
      card(
        prefix ? "By name" : "Due next",
        h("span.muted", total),
        rows.length
          ? table(["Name", "Due", "Repeats", "Topic"], rows)
          : empty("waiting", "No timers", none),
        !!found.next &&
          h("footer", h("a.button", { href: page.link({ after: found.next }) }, "More")),
      ),
    ];
  });
  page.load(async () => (found = await get("timers", page.query)), 5);
}

/** @param {import("../page.js").Page} page */
export function timer(page) {
  /** @type {Api.TimerDetail | undefined} */
  let found;
  const name = page.query.get("name") ?? "";
  const onclick = () =>
    confirm(
      "Cancel this timer?",
      "Its message is deleted, and is not enqueued. This cannot be undone.",
      "Delete the timer",
      () => call("POST", "timers/cancel", { name }).then(() => navigate("timers")),
    );
  page.show(() => [
    h("a.back", { href: "timers" }, icon("back"), "Timers"),
    heading(
      "Timer",
      h("span.mono", name),
      !!found && canAct() && button("Cancel timer", "discard", { onclick }),
    ),
    page.problems(),
    readOnlyHint(),
    found ? body(found) : loading(page),
  ]);
  page.load(async () => (found = await get("timers/detail", { name })), 5);
}

/** @param {Api.TimerDetail} detail */
function body({ timer, content_type: type, headers, payload }) {
  const mono = (/** @type {string | null | undefined} */ text) =>
    text == null ? null : h("span.mono", text);
  const details = facts([
    ["Due", due(timer)],
    ["Repeats", repeats(timer)],
    ["Message ID", mono(timer.id)],
    ["Topic", mono(timer.topic)],
    ["Key", mono(timer.key)],
    ["Content type", mono(type)],
  ]);
  const pairs = Object.entries(headers);
  return h(
    "div.stack",
    timer.problem && notice("error", `It cannot fire: ${timer.problem}`),
    card("Details", null, details),
    card("Payload", null, payloadView(payload, "Payload text")),
    pairs.length > 0 &&
      card("Headers", null, facts(pairs.map(([name, value]) => [name, mono(value)]))),
  );
}

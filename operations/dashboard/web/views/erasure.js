// Erases a subject's data: a form, then a preview, then the result. The URL has only the job's ID.

import { call, get, href, pause, reason } from "../api.js";
import { h, submit } from "../dom.js";
import { label, number } from "../format.js";
import { navigate, refresh } from "../page.js";
import { button, card, confirm, facts, field, notice, select } from "../widgets.js";

const KINDS = [
  ["keys", "Message key"],
  ["headers", "Header, as NAME=VALUE"],
  ["ids", "Message IDs"],
];

/** @param {URLSearchParams} fields */
function request(fields) {
  const [kind, value, topic] = [fields.get("kind"), fields.get("value") ?? "", fields.get("topic")];
  const topics = topic ? [topic.trim()] : [];
  if (kind === "keys") return { topics, keys: [value] };
  if (kind === "ids") return { topics, ids: value.split(/[\s,;]+/).filter(Boolean) };
  const at = value.indexOf("=");
  if (at < 1) throw new Error("Write the header as NAME=VALUE.");
  return { topics, headers: { [value.slice(0, at)]: [value.slice(at + 1)] } };
}

/**
 * Follows the job that the URL names. Returns the function that draws the card.
 * @param {import("../page.js").Page} page
 */
export function erasure(page) {
  /** @type {Api.Job | undefined} */
  let job;
  let problem = "";
  const id = page.query.get("job");
  const isBusy = () => job?.state === "planning" || job?.state === "running";
  if (id)
    page.load(async () => {
      do {
        job = await get(`jobs/${encodeURIComponent(id)}`);
        page.redraw();
      } while (isBusy() && page.isOpen && (await pause(300), true));
    });
  const onsubmit = submit(async (fields) => {
    try {
      navigate(href("data", { job: (await call("POST", "erasures", request(fields))).id }));
    } catch (error) {
      problem = reason(error);
      page.redraw();
    }
  });
  const form = () =>
    h(
      "form.filters",
      { onsubmit, autocomplete: "off" },
      field("Find by", select({ name: "kind" }, KINDS, null)),
      field("Value", h("input", { name: "value", required: true })),
      field("Only in topics", h("input", { name: "topic", placeholder: "All topics" })),
      h("div.actions", button("Preview", "search", { type: "submit" })),
    );
  return () => [
    problem && notice("error", problem),
    job && outcome(job),
    card("Erase a subject", h("span.muted", "A preview changes nothing"), form()),
  ];
}

/** @param {Api.Job} job */
function outcome({ id, state, erasure: found, error }) {
  if (state === "planning") return notice("waiting", "Counting what would be erased…");
  if (state === "running") return notice("waiting", "Erasing…");
  if (state === "failed") return notice("error", `${error} It is safe to repeat the erasure.`);
  if (state === "cancelled" || !found)
    return notice("none", "The erasure was cancelled. Nothing was changed.");
  const onclick = () =>
    confirm(
      "Erase this data?",
      "Payloads, keys and headers are removed, and unsent messages are discarded. This cannot be undone.",
      "Erase permanently",
      () => call("POST", `jobs/${id}/confirm`).then(refresh),
    );
  const isDone = state === "succeeded";
  const counts = /** @type {const} */ ([
    "messages",
    "unsent",
    "timers",
    "prepared",
    "edits",
    "dead_letters",
  ]).map((name) => h("div", h("dt", label(name)), h("dd", number(found[name]))));
  return card(
    isDone ? "Erased" : "Would be erased",
    !isDone && button("Erase", "discard", { onclick }, "danger"),
    h("dl.counts", counts),
    h("h3.padded", "The data can remain in"),
    facts(Object.entries(found.unreachable).map(([place, text]) => [label(place), text])),
  );
}

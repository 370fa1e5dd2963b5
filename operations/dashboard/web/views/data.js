// What the store admits and keeps: erasure, the keys of "enqueue once", and the payload limit.

import { call, get, href } from "../api.js";
import { h, submit } from "../dom.js";
import { bytes, prose, time } from "../format.js";
import { navigate, refresh } from "../page.js";
import { canAct, readOnlyHint } from "../session.js";
import { button, card, confirm, facts, field, heading } from "../widgets.js";
import { erasure } from "./erasure.js";

/** @param {import("../page.js").Page} page */
export function data(page) {
  /** @type {Api.Limits | undefined} */
  let limits;
  const [erase, lookUp] = [erasure(page), dedup(page)];
  page.show(() => [
    heading("Data", "What the store accepts, and how to remove a person's data from it."),
    page.problems(),
    readOnlyHint(),
    canAct() && erase(),
    lookUp(),
    limits &&
      card(
        "Limits",
        h("span.muted", prose("Set with `outbox payload-limit`")),
        facts([["Largest payload", bytes(limits.payload_bytes)]]),
      ),
  ]);
  page.load(async () => (limits = await get("limits")), 30);
}

/**
 * Loads the key that the URL names. Returns the function that draws the card.
 * @param {import("../page.js").Page} page
 */
function dedup(page) {
  /** @type {Api.DedupState | undefined} */
  let state;
  const [topic, key] = [page.query.get("topic"), page.query.get("key")];
  if (topic && key) page.load(async () => (state = await get("dedup", { topic, key })), 5);
  const onclick = () =>
    confirm(
      "Free this key?",
      "The next enqueue with this key stores its message, even if it is a duplicate.",
      "Free the key",
      () => call("POST", "dedup/release", { topic, key }).then(refresh),
    );
  const result = (/** @type {Api.DedupState} */ { message, until }) =>
    message && until
      ? [
          facts([
            ["Held by message", h("a.mono", { href: `messages/${message}` }, message)],
            ["Until", time(until)],
          ]),
          canAct() && h("footer", button("Free", null, { onclick })),
        ]
      : h("p.padded", "The key is free. The next enqueue with it stores its message.");
  return () =>
    card(
      "Enqueue once",
      null,
      h(
        "form.filters",
        { onsubmit: submit((fields) => navigate(href("data", fields))) },
        field("Topic", h("input", { name: "topic", value: topic, required: true })),
        field("Dedup key", h("input", { name: "key", id: "dedup", value: key, required: true })),
        h("div.actions", button("Look up", "search", { type: "submit" })),
      ),
      state && result(state),
    );
}

// The audit log.

import { get } from "../api.js";
import { h } from "../dom.js";
import { label, number, time } from "../format.js";
import { badge, empty, heading, loading, table } from "../widgets.js";

const PERIODS = [["", "All"], ["1h"], ["24h"], ["7d"]];

/** @type {Record<string, [import("../widgets.js").Tone, string]>} */
const ACTIONS = {
  resend: ["waiting", "Resend"],
  edit: ["waiting", "Edit"],
  discard: ["error", "Discard"],
  pause: ["warning", "Pause"],
  resume: ["ok", "Resume"],
  redrive: ["waiting", "Resend dead letters"],
  edit_letters: ["waiting", "Edit dead letters"],
  forget: ["error", "Discard dead letters"],
};

/** @param {import("../page.js").Page} page */
export function audit(page) {
  /** @type {Api.AuditPage | undefined} */
  let found;
  page.show(() => {
    const periods = PERIODS.map(([since, name]) => {
      const isCurrent = since === (page.query.get("since") ?? "");
      return h(
        "a",
        {
          href: page.link({ since, before: null }),
          id: `since-${since}`,
          "aria-current": isCurrent && "true",
        },
        name ?? since,
      );
    });
    const top = heading(
      "Audit log",
      "Who changed what, here or from the command line.",
      h("nav.segments", { "aria-label": "Period" }, periods),
    );
    if (!found) return [top, page.problems(), loading(page)];
    const rows = found.entries.map(({ at, user, login, address, action, subject, messages }) => [
      h(
        "div",
        h("span.name", user ?? login ?? "CLI or relay"),
        login && h("div.muted", `login ${login}${address ? ` from ${address}` : ""}`),
      ),
      badge(...(ACTIONS[action] ?? ["none", label(action)])),
      subject,
      messages ? number(messages) : "–",
      time(at),
    ]);
    const links = [
      page.query.has("before") && h("a.button", { href: page.link({ before: null }) }, "Newest"),
      !!found.next && h("a.button", { href: page.link({ before: found.next }) }, "Older"),
    ];
    const body = rows.length
      ? table(["Who", "Action", "Subject", "#Messages", "#When"], rows)
      : empty("audit", "No entries", "Nothing was changed in this period.");
    return [
      top,
      page.problems(),
      h("div.card.results", body, links.some(Boolean) && h("footer", links)),
    ];
  });
  page.load(async () => (found = await get("audit", page.query)), 10);
}

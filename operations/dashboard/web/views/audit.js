// The audit log.

import { get } from "../api.js";
import { h } from "../dom.js";
import { count, label, number, time } from "../format.js";
import { badge, empty, heading, loading, table } from "../widgets.js";

const PERIODS = [["", "All"], ["1h"], ["24h"], ["7d"]];

/** @type {Record<string, [import("../widgets.js").Tone, string]>} */
const ACTIONS = {
  resend: ["waiting", "Resend"],
  edit: ["waiting", "Edit"],
  discard: ["error", "Discard"],
  pause: ["warning", "Pause"],
  resume: ["ok", "Resume"],
  retry: ["waiting", "Retry"],
  rerun: ["warning", "Rerun"],
  redrive: ["waiting", "Retry"],
  edit_letters: ["waiting", "Edit"],
  forget: ["error", "Discard"],
  erase: ["error", "Erase"],
  payload_limit: ["none", "Set payload limit"],
  protect: ["ok", "Protect unsent messages"],
  unprotect: ["warning", "End protection"],
  release_dedup: ["none", "Free dedup key"],
  declare: ["none", "Configure"],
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
    const rows = found.entries.map(
      ({ at, user, login, address, action, subject, messages, detail }) => [
        h(
          "div",
          h("span.name", user ?? login ?? "CLI or relay"),
          login && h("div.muted", `login ${login}${address ? ` from ${address}` : ""}`),
        ),
        // Only a failed message has a cause.
        badge(
          ...(ACTIONS[action === "resend" && detail?.cause ? "retry" : action] ?? [
            "none",
            label(action),
          ]),
        ),
        h("div.subject", subject, detail && explanation(detail)),
        messages ? number(messages) : "–",
        time(at),
      ],
    );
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

/** @param {Api.AuditDetail} detail */
function explanation({ topic, cause, other_causes: causes, patch, other_steps: steps }) {
  /** @type {(name: string, text: string, more?: false | 0 | string) => HTMLElement} */
  const line = (name, text, more) =>
    h("div.muted", `${name}: `, h("span.mono", text), more ? ` and ${more}` : null);
  /** @param {{op?: string, from?: string, path?: string, value?: unknown}} step */
  const words = ({ op, from, path, value }) =>
    [op, from && `${from} to`, path, JSON.stringify(value)].filter(Boolean).join(" ");
  return [
    topic && line("Topic", topic),
    cause && line("Cause", cause, causes > 0 && count(causes, "other cause")),
    patch.length > 0 &&
      line("Patch", patch.map(words).join("; "), steps > 0 && count(steps, "more step")),
  ];
}

// One message: its timeline, its payload and its headers.

import { get, href } from "../api.js";
import { h } from "../dom.js";
import { bytes, time } from "../format.js";
import { icon } from "../icons.js";
import { difference } from "../patch.js";
import { payloadView } from "../payload.js";
import { badge, card, copy, facts, heading, loading, unreadInboxes } from "../widgets.js";
import { timeline } from "./timeline.js";

/** @param {import("../page.js").Page} page */
export function message(page) {
  /** @type {Api.Message | undefined} */
  let m;
  const back = () => h("a.back", { href: "messages" }, icon("back"), "Messages");
  page.show(() => {
    if (m)
      return [
        back(),
        heading(m.type, [h("span.mono", m.id), copy("Copy the ID", m.id)]),
        page.problems(),
        unreadInboxes(m.unread_inboxes),
        body(m),
      ];
    const search =
      page.problems().length > 0 &&
      h("a.button", { href: href("messages", { id: page.id }) }, "Search for this ID");
    return [
      back(),
      heading("Message", h("span.mono", page.id), search),
      page.problems(),
      loading(page),
    ];
  });
  page.load(
    async () => (m = await get(`messages/${page.id}`, { seq: m?.seq ?? page.query.get("seq") })),
    3,
  );
}

/** @param {Api.Message} m */
function body(m) {
  const details = facts([
    ["Topic", h("span.mono", m.topic)],
    [
      "Key",
      m.key != null
        ? h("a.mono", { href: href("messages", { key: m.key, topic: m.topic }) }, m.key)
        : "None",
    ],
    ["Position in the outbox", h("span.mono", m.seq)],
    ["Content type", h("span.mono", m.content_type)],
    ["Deliver after", m.deliver_after && time(m.deliver_after)],
    ["Expires", m.expires_at && time(m.expires_at)],
  ]);
  const headers = Object.entries(m.headers);
  const edits = m.deliveries.map(
    ({ destination, edit }) =>
      edit &&
      card(
        `Edited for ${destination}`,
        null,
        h("div.padded", difference({ before: m, after: edit })),
      ),
  );
  const aside = [
    m.payload.restricted && badge("none", "Restricted"),
    h("span.muted", bytes(m.payload_bytes)),
    !!m.payload.text && copy("Copy the payload", m.payload.text),
  ];
  return h(
    "div.columns",
    card("Timeline", null, timeline(m)),
    h(
      "div.stack",
      card("Payload", aside, payloadView(m.payload, "Payload text")),
      edits,
      card("Details", null, details),
      card(
        "Headers",
        null,
        headers.length
          ? facts(headers.map(([name, value]) => [name, h("span.mono", value)]))
          : h("p.padded.muted", "None"),
      ),
    ),
  );
}

// The search for messages.

import { get, href } from "../api.js";
import { h, submit } from "../dom.js";
import { count, label, time } from "../format.js";
import { DELIVERY_STATES, TONES, hasArrived, total } from "../lifecycle.js";
import { navigate } from "../page.js";
import { Ticks } from "../ticks.js";
import {
  badge,
  button,
  empty,
  field,
  heading,
  loading,
  notice,
  select,
  table,
  unreadInboxes,
} from "../widgets.js";
import { failuresOf, repairs } from "./bulk.js";

/** Requests that "Search further" makes before it asks again. */
const STEPS = 10;

/** @param {import("../page.js").Page} page */
export function messages(page) {
  /** @type {Api.MessagePage | undefined} */
  let found;
  /** @type {Api.Overview | undefined} */
  let overview;
  let [isSearching, isStopped] = [false, false];
  /** @type {Ticks<Api.MessageSummary>} */
  const ticks = new Ticks(page, (m) => m.seq);

  const further = () =>
    page.once(async () => {
      [isSearching, isStopped] = [true, false];
      try {
        for (
          let step = 0;
          step < STEPS && found?.next && !found.messages.length && !isStopped && page.isOpen;
          step++
        ) {
          page.redraw();
          /** @type {Api.MessagePage} */
          const more = await get("messages", {
            ...Object.fromEntries(page.query),
            before: found.next,
          });
          found = { ...more, examined: found.examined + more.examined };
        }
      } finally {
        isSearching = false;
      }
    });

  const footer = (
    /** @type {Api.MessagePage} */ { messages, examined, next, searched_back_to: reached },
  ) =>
    h(
      "footer",
      h(
        "span.muted.grow",
        { role: "status" },
        `Examined ${count(examined)}`,
        reached ? [", back to ", time(reached), "."] : next ? "." : ". No older message matches.",
      ),
      page.query.has("before") && h("a.button", { href: page.link({ before: null }) }, "Newest"),
      !!next &&
        messages.length > 0 &&
        h("a.button", { href: page.link({ before: next }) }, "Older"),
      !!next &&
        !messages.length &&
        button(isSearching ? "Stop" : "Search further", null, {
          onclick: () => (isSearching ? (isStopped = true) : further()),
        }),
    );

  page.show(() => [
    heading("Messages", "Everything that was committed and is still retained, newest first."),
    filters(page, overview?.destinations.map(({ name }) => [name]) ?? []),
    page.problems(),
    overview && atConsumers(overview, page.query.get("state")),
    found && unreadInboxes(found.unread_inboxes),
    !!found?.skipped_topics.length &&
      notice(
        "none",
        `The text search skips topics with hidden payloads: ${found.skipped_topics.join(", ")}.`,
      ),
    found
      ? h(
          "section.card.results",
          { "aria-label": "Results" },
          repairs(found.messages, ticks, page.query),
          results(found, ticks),
          footer(found),
        )
      : loading(page),
  ]);
  page.load(async () => (found = await get("messages", page.query)));
  page.load(async () => (overview = await get("overview")));
}

/**
 * The search knows only the states at destinations, so this names what it leaves out.
 * @param {Api.Overview} overview
 * @param {string | null} wanted
 */
function atConsumers({ consumers }, wanted) {
  const name = Object.entries(DELIVERY_STATES).find(([known]) => known === wanted)?.[1][1];
  const state = /** @type {const} */ (["waiting", "retrying", "postponed", "blocked", "dead"]).find(
    (one) => one === name,
  );
  const [messages] = state ? total({ consumers, destinations: [] }, state) : [0];
  const url =
    state === "waiting" || state === "blocked" ? "consumers" : href("failures", { state });
  return (
    messages > 0 &&
    notice(
      "warning",
      `This search leaves out ${count(messages, `${state} message`)} at consumers.`,
      h("a.button", { href: url }, "Show them"),
    )
  );
}

/**
 * @param {import("../page.js").Page} page
 * @param {string[][]} destinations
 */
function filters({ query }, destinations) {
  const input = (/** @type {string} */ name, placeholder = "") =>
    h("input", {
      name,
      id: name,
      value: query.get(name),
      placeholder,
      autocomplete: "off",
      autocapitalize: "none",
      spellcheck: "false",
    });
  const states = Object.entries(DELIVERY_STATES).map(([state, [, name]]) => [state, label(name)]);
  return h(
    "form.card.filters",
    { role: "search", onsubmit: submit((fields) => navigate(href("messages", fields))) },
    field("Message ID", input("id", "UUID")),
    field("Key", input("key", "Exact key")),
    field("Topic", input("topic", "A name or a pattern")),
    field("Payload text", input("text", "Case matters")),
    field(
      "State at a destination",
      select({ name: "state", id: "state" }, [["", "Any"], ...states], query.get("state")),
    ),
    field(
      "Destination",
      select(
        { name: "destination", id: "destination" },
        [["", "Any"], ...destinations],
        query.get("destination"),
      ),
    ),
    field("Since", input("since", "2h, or a time")),
    field("Until", input("until", "Now")),
    h(
      "div.actions",
      button("Search", "search", { type: "submit", id: "search" }, "primary"),
      query.size > 0 && h("a.button", { href: "messages" }, "Clear"),
    ),
  );
}

/**
 * @param {Api.MessagePage} found
 * @param {Ticks<Api.MessageSummary>} ticks
 */
function results({ messages, next }, ticks) {
  if (!messages.length) {
    return next
      ? empty(
          "search",
          "No match so far",
          "These fields have no index, so each search is bounded. Search further, or narrow the time range.",
        )
      : empty("search", "No message matches", "Change or clear the filters.");
  }
  const rows = messages.map((m) => [
    h(
      "div.ticked",
      failuresOf(m).length > 0 && ticks.box([m], `Select ${m.id}`),
      h(
        "div",
        h("a.name", { href: href(`messages/${m.id}`, { seq: m.seq }) }, m.type),
        h("div.mono.muted.clip", m.type !== m.topic && `${m.topic} · `, m.key ?? "no key"),
      ),
    ),
    h("div.badges", states(m)),
    h("div.mono.muted.clip.preview", m.preview ?? "(binary or hidden)"),
    time(m.enqueued_at),
  ]);
  return table(["Type and key", "State", "Payload", "#Enqueued"], rows);
}

/** @param {Api.MessageSummary} message */
function states({ deliveries, consumers }) {
  const underWay = deliveries.filter((d) => !hasArrived(d, consumers));
  return [
    !deliveries.length && badge("none", "No destination"),
    underWay.map(({ destination, state }) =>
      badge(DELIVERY_STATES[state][0], `${destination}: ${DELIVERY_STATES[state][1]}`),
    ),
    consumers.map(({ consumer, state }) => badge(TONES[state], `${consumer}: ${state}`)),
  ];
}

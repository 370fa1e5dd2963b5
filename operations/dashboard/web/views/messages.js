// The search for messages.

import { get, href } from "../api.js";
import { h, submit } from "../dom.js";
import { count, label, time } from "../format.js";
import { navigate } from "../page.js";
import { contentOf, repairButtons } from "../repair.js";
import { canAct } from "../session.js";
import { Ticks } from "../ticks.js";
import {
  STATE_TONES,
  badge,
  button,
  empty,
  field,
  heading,
  loading,
  notice,
  select,
  table,
} from "../widgets.js";

/** Requests that "Search further" makes before it asks again. */
const STEPS = 10;

/** @param {import("../page.js").Page} page */
export function messages(page) {
  /** @type {Api.MessagePage | undefined} */
  let found;
  /** @type {string[][]} */
  let destinations = [];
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
    filters(page, destinations),
    page.problems(),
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
  page.load(
    async () =>
      (destinations = /** @type {Api.Overview} */ (await get("overview")).destinations.map(
        ({ name }) => [name],
      )),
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
  const states = Object.keys(STATE_TONES).map((state) => [state, label(state)]);
  return h(
    "form.card.filters",
    { role: "search", onsubmit: submit((fields) => navigate(href("messages", fields))) },
    field("Message ID", input("id", "UUID")),
    field("Key", input("key", "Exact key")),
    field("Topic", input("topic", "orders.*")),
    field("Payload text", input("text", "Case matters")),
    field(
      "State",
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

/** @param {Api.MessageSummary} message */
const failuresOf = ({ deliveries }) =>
  deliveries.flatMap(({ destination, state }) =>
    state === "dead" || state === "retrying" ? [{ destination, state }] : [],
  );

/**
 * Returns the buttons for the ticked rows, or else for all that match the filters. Each repair has
 * one destination and one state.
 * @param {Api.MessageSummary[]} messages
 * @param {Ticks<Api.MessageSummary>} ticks
 * @param {URLSearchParams} query
 */
function repairs(messages, ticks, query) {
  const failed = messages.filter((m) => failuresOf(m).length);
  if (!canAct() || !failed.length) return null;
  const ticked = ticks.among(failed);
  const given = (/** @type {string} */ name) => query.get(name) || undefined;
  // A repair cannot select by these two.
  const rows = ticked.length || given("id") || given("text") ? ticked : failed;
  const isShown = (/** @type {Api.DeliverySummary} */ { destination, state }) =>
    destination === (given("destination") ?? destination) && state === (given("state") ?? state);
  const kinds = rows.flatMap(failuresOf).filter(isShown);
  const distinct = new Map(kinds.map((kind) => [`${kind.state} at ${kind.destination}`, kind]));
  const lines = [...distinct].map(([name, { destination, state }]) => {
    const own = rows.filter((m) =>
      m.deliveries.some((d) => d.destination === destination && d.state === state),
    );
    const topics = new Set(own.map((m) => m.topic));
    const filter = ticked.length
      ? { state, topic: topics.size === 1 ? own[0]?.topic : undefined }
      : {
          state,
          topic: given("topic"),
          key: given("key"),
          since: given("since"),
          until: given("until"),
        };
    const title = ticked.length
      ? `${own.length} selected, ${name}`
      : `All that match and are ${name}`;
    return h(
      "div.actions",
      { role: "group", "aria-label": title },
      h("span.muted", title),
      repairButtons({
        target: { destination, filter, seqs: ticked.length ? own.map((m) => m.seq) : undefined },
        topic: filter.topic ?? "*",
        isLetter: false,
        isRetrying: state === "retrying",
        messages: ticked.length ? own.length : Infinity,
        error: "",
        example: () => contentOf(own[0] ?? {}, destination),
      }),
    );
  });
  return h(
    "div.bulk",
    ticks.box(failed, "Select the dead and retrying on this page", true),
    h("div.stack", lines),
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
        h("a.name", { href: href(`messages/${m.id}`, { seq: m.seq }) }, m.topic),
        h("div.mono.muted.clip", m.key ?? "no key"),
      ),
    ),
    h(
      "div.badges",
      m.deliveries.length
        ? m.deliveries.map((d) => badge(STATE_TONES[d.state], `${d.destination}: ${d.state}`))
        : badge("none", "No destination"),
    ),
    h("div.mono.muted.clip.preview", m.preview ?? "(binary or hidden)"),
    time(m.enqueued_at),
  ]);
  return table(["Topic and key", "State", "Payload", "#Enqueued"], rows);
}

// The repairs of a search's results.

import { h } from "../dom.js";
import { contentOf, repairButtons } from "../repair.js";
import { canAct } from "../session.js";

/** @import { Ticks } from "../ticks.js" */

/** @param {Api.MessageSummary} message */
export const failuresOf = ({ deliveries }) =>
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
export function repairs(messages, ticks, query) {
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

// The way of one message from its commit through each destination to each consumer.

import { get } from "../api.js";
import { h } from "../dom.js";
import { count, label, time } from "../format.js";
import { icon } from "../icons.js";
import { repairButtons } from "../repair.js";
import { STATE_TONES, badge } from "../widgets.js";

/** @import { Child } from "../dom.js" */
/** @import { Action } from "../repair.js" */
/** @typedef {{at: string, text: string, error?: string | null}} Happening */

/** @type {Record<Api.MessageState, Action[]>} */
const ACTIONS = {
  pending: [],
  sent: ["resend"],
  retrying: ["resend", "edit", "discard"],
  parked: ["discard"],
  scheduled: ["discard"],
  dead: ["resend", "edit", "discard"],
  expired: ["resend", "edit", "discard"],
  discarded: ["resend"],
};

/**
 * @param {import("../widgets.js").Tone} tone
 * @param {Child} title
 * @param {string} state
 * @param {Happening[]} events
 * @param {...Child} rest
 */
function stop(tone, title, state, events, ...rest) {
  const event = (/** @type {Happening} */ { at, text, error }) =>
    h(
      "li",
      h("div.event", h("span", text), h("span.muted", time(at, 23))),
      error && h("p.error-text", error),
    );
  const sorted = events.toSorted((a, b) => Date.parse(a.at) - Date.parse(b.at));
  return h(
    `li.stop.${tone}`,
    icon(tone),
    h(
      "div.grow",
      h("div.event", h("h3", title), state && badge(tone, state)),
      h("ul", sorted.map(event)),
      ...rest,
    ),
  );
}

/**
 * @param {Api.Message} m
 * @param {Api.Delivery} d
 */
function delivery(m, d) {
  /** @type {Happening[]} */
  const events = d.attempts.map(({ at, number, error }) => ({
    at,
    text: `Attempt ${number} failed`,
    error,
  }));
  if (d.edit) events.push({ at: d.edit.at, text: "Edited by an operator" });
  if (d.sent_by) events.push({ at: d.sent_by, text: "Acknowledged by the broker, no later than" });
  if (d.since) {
    const error = d.last_error === d.attempts.at(-1)?.error ? null : d.last_error;
    if (error || d.state !== "retrying")
      events.push({
        at: d.since,
        text: label(d.state),
        error,
      });
  }
  if (d.next_attempt_at) events.push({ at: d.next_attempt_at, text: "Next attempt" });
  const note =
    d.state === "parked"
      ? "It waits for an earlier message with the same key."
      : d.blocks_key && "Later messages with this key wait for it.";
  const target = { message: m.id, seq: m.seq, destination: d.destination };
  const subject = {
    target,
    topic: m.topic,
    isLetter: false,
    isRetrying: d.state === "retrying",
    messages: 1,
    error: d.last_error ?? "",
    example: async () => d.edit ?? m,
  };
  const title = [h("span.muted", "Destination "), d.destination];
  return stop(
    STATE_TONES[d.state],
    title,
    label(d.state),
    events,
    note && h("p.muted", note),
    ACTIONS[d.state].length > 0 && repairButtons(subject, ACTIONS[d.state]),
  );
}

/** @param {Api.Consumption} consumption */
function consumer({ consumer, applied_at: applied, queued, letters }) {
  /** @type {Happening[]} */
  const events = letters.map(({ failed_at: at, attempts, error }) => ({
    at,
    text: `Dead after ${count(attempts, "attempt")}`,
    error,
  }));
  const [title, last] = [[h("span.muted", "Consumer "), consumer], letters.at(-1)];
  if (queued) return stop("waiting", title, "In its queue", events);
  if (applied || !last)
    return stop("ok", title, "Applied", [
      ...events,
      { at: applied ?? "", text: "Committed to its inbox" },
    ]);
  const example = () => get(`letters/${last.id}`);
  const subject = {
    target: { letter: last.id },
    topic: last.topic,
    isLetter: true,
    messages: 1,
    error: last.error,
    example,
  };
  return stop("error", title, "Dead", events, repairButtons(subject));
}

/** @param {Api.Message} m */
export function timeline(m) {
  const reached = m.consumers.filter(
    ({ applied_at: applied, queued, letters }) => applied || queued || letters.length,
  );
  const others = m.consumers.filter((one) => !reached.includes(one)).map((one) => one.consumer);
  const absent = "Not received yet, expired, not a reader of this topic, or pruned from the inbox.";
  return h(
    "ol.timeline",
    stop("ok", "Committed", "", [
      { at: m.enqueued_at, text: "Enqueued in the service's transaction" },
    ]),
    m.deliveries.length
      ? m.deliveries.map((d) => delivery(m, d))
      : stop("warning", "No destination covers this topic", "", []),
    reached.map(consumer),
    others.length > 0 &&
      stop(
        "none",
        [h("span.muted", "No record at "), others.join(", ")],
        "",
        [],
        h("p.muted", absent),
      ),
  );
}

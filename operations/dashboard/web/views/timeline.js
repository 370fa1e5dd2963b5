// The way of one message from its commit through each destination to each consumer.

import { get } from "../api.js";
import { h } from "../dom.js";
import { count, label, time } from "../format.js";
import { icon } from "../icons.js";
import { DELIVERY_STATES, TONES, consumerPath, hasArrived } from "../lifecycle.js";
import { repairButtons } from "../repair.js";
import { rerunOne } from "../rerun.js";
import { canAct } from "../session.js";
import { traceView } from "../trace.js";
import { badge, button } from "../widgets.js";

/** @import { Child } from "../dom.js" */
/** @import { Action } from "../repair.js" */
/** @typedef {{at?: string | null, text: string, error?: string | null}} Happening */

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
      h("div.event", h("span", text), at && h("span.muted", time(at, 23))),
      error && h("p.error-text", error),
    );
  return h(
    `li.stop.${tone}`,
    icon(tone),
    h(
      "div.grow",
      h("div.event", h("h3", title), state && badge(tone, state)),
      h("ul", events.map(event)),
      ...rest,
    ),
  );
}

/** @param {Api.Delivery} d */
function deliveryEvents(d) {
  /** @type {Happening[]} */
  const events = d.attempts.map(({ at, number, error }) => ({
    at,
    text: `Attempt ${number} failed`,
    error,
  }));
  if (d.edit) events.push({ at: d.edit.at, text: "Edited by an operator" });
  if (d.sent_by)
    events.push({
      at: d.sent_by,
      text: `${d.consumer ? "Added to its queue" : "Acknowledged by the broker"}, no later than`,
    });
  if (d.since) {
    const error = d.last_error === d.attempts.at(-1)?.error ? null : d.last_error;
    if (error || d.state !== "retrying")
      events.push({
        at: d.since,
        text: label(DELIVERY_STATES[d.state][1]),
        error,
      });
  }
  if (d.next_attempt_at) events.push({ at: d.next_attempt_at, text: "Next attempt" });
  return events.sort((a, b) => Date.parse(a.at ?? "") - Date.parse(b.at ?? ""));
}

/**
 * @param {Api.Message} m
 * @param {Api.Delivery} d
 */
function delivery(m, d) {
  const [tone, state] = DELIVERY_STATES[d.state];
  const note =
    d.state === "parked"
      ? "It waits for an earlier message with the same key."
      : d.blocks_key && "Later messages with this key wait for it.";
  const target = { message: m.id, seq: m.seq, destination: d.destination };
  const subject = {
    target,
    topic: m.topic,
    isDone: state.startsWith("done"),
    isRetrying: d.state === "retrying",
    messages: 1,
    error: d.last_error ?? "",
    example: async () => d.edit ?? m,
  };
  const title = [h("span.muted", "Destination "), d.destination];
  return stop(
    tone,
    title,
    label(state),
    deliveryEvents(d),
    note && h("p.muted", note),
    repairButtons(subject, ACTIONS[d.state]),
  );
}

/** @param {Api.Consumption} c */
function handlerEvents(c) {
  /** @type {Happening[]} */
  const events = c.letters.map(({ failed_at: at, attempts, error }) => ({
    at,
    text: `Dead after ${count(attempts, "attempt")}`,
    error,
  }));
  const last = events.at(-1);
  // Unlike the dead letter's, this error is apart from its trace.
  if (last && c.state === "dead") last.error = c.error ?? last.error;
  else if (c.error) {
    const text =
      c.state === "postponed" ? "Postponed by its handler" : `Attempt ${c.attempts} failed`;
    events.push({ at: c.failed_at, text, error: c.error });
  }
  if (c.next_attempt_at) events.push({ at: c.next_attempt_at, text: "Next attempt" });
  if (c.applied_at) events.push({ at: c.applied_at, text: "Applied by its handler" });
  return events;
}

/**
 * @param {Api.Message} m
 * @param {Api.Consumption} c
 */
function handlerRepairs(m, { consumer, state, letters, applied_at: applied, has_queue: hasQueue }) {
  const rerun = button("Rerun", "rerun", { onclick: () => rerunOne(consumer, m.id) });
  if (state === "done") return canAct() && hasQueue && applied && h("div.actions", rerun);
  const letter = state === "dead" ? letters.at(-1) : undefined;
  if (!letter && !hasQueue) return null;
  const subject = {
    target: letter ? { letter: letter.id } : { consumer, messages: [m.id] },
    topic: letter?.topic ?? m.topic,
    consumer,
    isRetrying: !letter,
    messages: 1,
    error: letter?.error ?? "",
    example: () => get(`letters/${letter?.id}`),
  };
  const hasFailed = letter || state === "retrying" || state === "postponed";
  return repairButtons(subject, hasFailed ? undefined : ["discard"]);
}

/**
 * @param {Api.Message} m
 * @param {Api.Consumption} c
 */
function consumer(m, c) {
  const state = c.state ?? "waiting";
  const isDiscarded = state === "done" && !c.applied_at;
  // The relay records its success afterwards, when a quick handler has already finished.
  const bounded = (/** @type {Api.Delivery} */ d) =>
    Date.parse(c.applied_at ?? "") < Date.parse(d.sent_by ?? "")
      ? { ...d, sent_by: c.applied_at }
      : d;
  const handedOver = m.deliveries
    .filter((d) => hasArrived(d, [c]))
    .map(bounded)
    .flatMap(deliveryEvents);
  return stop(
    isDiscarded ? "none" : TONES[state],
    [h("span.muted", "Consumer "), h("a", { href: consumerPath(c.consumer) }, c.consumer)],
    label(state) + (state !== "done" ? "" : isDiscarded ? " (discarded)" : " (applied)"),
    [...handedOver, ...handlerEvents(c)],
    c.trace && h("details", { open: true }, h("summary", "Stack trace"), traceView(c.trace)),
    c.behind > 0 && h("p.muted", `It blocks ${count(c.behind, "later message")} of its key.`),
    c.blocked_by &&
      h(
        "p.muted",
        "It waits for ",
        h("a", { href: `messages/${c.blocked_by}` }, "an earlier message of its key"),
        ".",
      ),
    handlerRepairs(m, c),
  );
}

/** @param {Api.Message} m */
export function timeline(m) {
  const reached = m.consumers.filter(({ state }) => state);
  const others = m.consumers.filter((one) => !reached.includes(one)).map((one) => one.consumer);
  const absent = "Not received yet, expired, not a reader of this topic, or pruned from the inbox.";
  return h(
    "ol.timeline",
    stop("ok", "Committed", "", [
      { at: m.enqueued_at, text: "Enqueued in the service's transaction" },
    ]),
    m.deliveries.length
      ? m.deliveries.map((d) => !hasArrived(d, reached) && delivery(m, d))
      : stop("warning", "No destination covers this topic", "", []),
    reached.map((c) => consumer(m, c)),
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

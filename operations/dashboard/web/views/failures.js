// Failures by cause, of destinations and consumers together.

import { get } from "../api.js";
import { h } from "../dom.js";
import { ago, count, due, figure, label } from "../format.js";
import { TONES, consumerPath, places, sum } from "../lifecycle.js";
import { navigate, refresh } from "../page.js";
import { failureSubject, repairButtons, retryButton } from "../repair.js";
import { readOnlyHint } from "../session.js";
import { followFailures, followOverview } from "../state.js";
import { badge, button, empty, heading, loading, select, unreadInboxes } from "../widgets.js";
import { placeFilter } from "./place.js";

/**
 * @param {{destination?: string | null, consumer?: string | null}} failure
 * @param {import("../lifecycle.js").Place} place
 */
export const isAt = ({ destination, consumer }, { destinations, consumers }) =>
  destinations.some((d) => d.name === destination) || consumers.some((c) => c.name === consumer);

/** @param {Api.Failure} failure */
const typeOf = ({ type, topic }) => type ?? topic;

/** @param {import("../page.js").Page} page */
export function failures(page) {
  const [latest, overview] = [followFailures(page), followOverview(page)];
  const { destination, consumer, type, state } = Object.fromEntries(page.query);
  const recount = () => page.once(() => get("failures", { fresh: "true" }).then(refresh));
  page.show(() => {
    const [{ groups, untried, unread, countedAt }, measured] = [latest(), overview()];
    const all = measured ? places(measured) : [];
    const place = all.find((one) => isAt({ destination, consumer }, one));
    const isHere = (/** @type {Api.Failure | Api.Untried} */ one) =>
      place ? isAt(one, place) : !destination && !consumer;
    const matching = groups.filter((f) => isHere(f) && (!type || typeOf(f) === type));
    const shown = matching.filter((f) => !state || f.state === state);
    const waiting = untried.filter((one) => isHere(one) && !type);
    const cards = [
      ...shown.map((one) => failureCard(one, true)),
      ...(!state || state === "retrying" ? waiting.map(untriedCard) : []),
    ];
    // These buttons ignore the other two filters.
    const backingOff =
      type || state ? [] : (place ? [place] : all).filter((one) => retryButton(one));
    const isComplete = !page.problems().length && !unread.length;
    return [
      heading(
        "Failures",
        countedAt
          ? ["From the first attempt, by type and cause · counted ", ago(countedAt)]
          : "Counting…",
        backingOff.map((one) =>
          retryButton(one, backingOff.length > 1 ? `Retry all now at ${one.name}` : undefined),
        ),
        button("Count again", "resend", { onclick: recount }),
      ),
      page.problems(),
      unreadInboxes(unread),
      h(
        "div.actions",
        { role: "search" },
        stateFilter(page, [...matching, ...waiting.map((one) => ({ ...one, state: "retrying" }))]),
        placeFilter(page, all),
        typeFilter(page, groups.filter(isHere)),
      ),
      cards.length > 0 && readOnlyHint(),
      cards.length
        ? cards
        : countedAt && measured
          ? none(isComplete, groups.length + untried.length > 0)
          : loading(page),
    ];
  });
}

/**
 * @param {import("../page.js").Page} page
 * @param {{state: string, messages: number, estimated?: boolean}[]} groups
 */
function stateFilter(page, groups) {
  const links = ["", "retrying", "postponed", "dead"].map((state) => {
    const own = groups.filter((group) => !state || group.state === state);
    const isCurrent = state === (page.query.get("state") ?? "");
    return h(
      "a",
      { href: page.link({ state }), id: `state-${state}`, "aria-current": isCurrent && "true" },
      `${label(state || "all")} `,
      h(
        "span.muted",
        figure(
          sum(own.map((g) => g.messages)),
          own.some((g) => g.estimated),
        ),
      ),
    );
  });
  return h("nav.segments", { "aria-label": "States" }, links);
}

/**
 * @param {import("../page.js").Page} page
 * @param {Api.Failure[]} groups
 */
function typeFilter(page, groups) {
  const types = [...new Set(groups.map(typeOf))].sort().map((type) => [type]);
  const onchange = (/** @type {{target: HTMLSelectElement}} */ { target }) =>
    navigate(page.link({ type: target.value }));
  return select(
    { id: "type", "aria-label": "Event type", onchange },
    [["", "Any type"], ...types],
    page.query.get("type"),
  );
}

/**
 * @param {boolean} isComplete
 * @param {boolean} hasOthers
 */
const none = (isComplete, hasOthers) =>
  h(
    "div.card",
    hasOthers
      ? empty("search", "No failure matches", h("a", { href: "failures" }, "Show all failures"))
      : empty(
          "none",
          isComplete ? "No message is failing" : "The failures could not all be counted",
          "Messages that a broker rejects, or that a handler fails on, appear here. ",
          h("a", { href: "." }, "The overview"),
          " shows other problems, such as an unavailable broker.",
        ),
  );

/** @param {number} messages */
const size = (messages, isEstimate = false) =>
  h(
    "div.size",
    h("strong", figure(messages, isEstimate)),
    h("small.muted", messages === 1 ? "message" : "messages"),
  );

/**
 * These have no cause, so there is nothing to edit or discard.
 * @param {Api.Untried} untried
 */
function untriedCard({ destination, messages }) {
  return h(
    "article.card.failure.untried",
    { "data-key": `untried ${destination}` },
    size(messages),
    h(
      "div.grow.stack",
      h("h2", "Waiting for the target, and not rejected"),
      h(
        "div.badges",
        badge("warning", "Retrying"),
        badge("none", `Destination ${destination}`),
        h("span.muted", "The target is slow, or rejects other messages."),
      ),
    ),
  );
}

/**
 * @param {Api.Failure} failure
 * @param {boolean} isLinked
 */
export function failureCard(failure, isLinked) {
  const { id, messages, destination, consumer, type, topic, cause, state, retrying } = failure;
  const text = cause || "No error was recorded";
  return h(
    `article.card.failure${retrying ? ".retrying" : ""}`,
    { "data-key": id },
    size(messages, failure.estimated),
    h(
      "div.grow.stack",
      h("h2.mono", isLinked ? h("a", { href: `failures/${id}` }, text) : text),
      h(
        "div.badges",
        badge(TONES[state], label(state)),
        consumer
          ? h("a.badge.none", { href: consumerPath(consumer) }, `Consumer ${consumer}`)
          : badge("none", `Destination ${destination}`),
        type && type !== topic && badge("none", `Type ${type}`),
        badge("none", `Topic ${topic}`),
      ),
      h(
        "ul.notes",
        notes(failure).map((note) => note && h("li", note)),
      ),
      repairButtons(failureSubject(failure)),
    ),
  );
}

/** @param {Api.Failure} f */
const notes = (f) => [
  !!f.attempts &&
    (f.attempts > 1 && f.messages > 1 ? "Up to " : "") + `${count(f.attempts, "attempt")} so far`,
  f.next_attempt_at && ["Next attempt ", due(f.next_attempt_at)],
  !!f.behind && h("strong", `Blocks ${count(f.behind, "later message")}`),
  f.destination && f.retrying && ["The oldest was enqueued ", ago(f.first_at)],
  !f.retrying && ["First ", ago(f.first_at), ", last ", ago(f.last_at)],
  f.consumer && f.retrying && f.last_at && ["Last failed ", ago(f.last_at)],
];

// Failures by cause, of destinations and consumers together.

import { get, href } from "../api.js";
import { h } from "../dom.js";
import { ago, number } from "../format.js";
import { failureSubject, repairButtons, retryAll } from "../repair.js";
import { canAct, readOnlyHint } from "../session.js";
import { badge, button, empty, heading, loading, unreadInboxes } from "../widgets.js";

/** @param {import("../page.js").Page} page */
export function failures(page) {
  /** @type {Api.FailureList | undefined} */
  let list;
  const [destination, consumer] = [page.query.get("destination"), page.query.get("consumer")];
  const recount = () => page.once(async () => (list = await get("failures", { fresh: "true" })));
  page.show(() => {
    const again = button("Count again", "resend", { onclick: recount });
    if (!list) return [heading("Failures", "Counting…", again), page.problems(), loading(page)];
    const shown = [...list.failures, ...list.retrying].filter(
      (f) =>
        (!destination || f.destination === destination) && (!consumer || f.consumer === consumer),
    );
    const untried = list.untried.filter(
      (u) => !consumer && (!destination || u.destination === destination),
    );
    const isComplete = !page.problems().length && !list.unread_inboxes.length;
    const none = empty(
      "none",
      isComplete ? "No message is dead or retrying" : "The failures could not all be counted",
      "Messages that a broker rejects, or that a consumer cannot apply, appear here by cause. ",
      h("a", { href: "." }, "The overview"),
      " shows other problems, such as an unavailable broker.",
    );
    const waiting = [...shown.filter((f) => f.retrying), ...untried];
    const retrying = new Set(waiting.map((one) => one.destination ?? ""));
    const cards = [...shown.map((one) => failureCard(one, true)), ...untried.map(untriedCard)];
    const retry = (/** @type {string} */ name) =>
      button(retrying.size > 1 ? `Retry all now at ${name}` : "Retry all now", "resend", {
        onclick: () => retryAll(name),
      });
    return [
      heading(
        "Failures",
        [
          `${number(list.total)} dead and ${number(list.retrying_total)} retrying, by cause · counted `,
          ago(list.counted_at),
        ],
        canAct() && [...retrying].map(retry),
        again,
      ),
      page.problems(),
      unreadInboxes(list.unread_inboxes),
      (destination || consumer) &&
        h(
          "nav.segments",
          { "aria-label": "Filter" },
          h("a", { href: "failures" }, "All"),
          h(
            "a",
            { href: href("failures", page.query), "aria-current": "true" },
            destination ?? consumer,
          ),
        ),
      cards.length > 0 && readOnlyHint(),
      cards.length ? cards : h("div.card", none),
    ];
  });
  page.load(async () => (list = await get("failures")), 3);
}

/** @param {number} messages */
const size = (messages) =>
  h(
    "div.size",
    h("strong", number(messages)),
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
  const { id, messages, destination, consumer, topic, cause, retrying } = failure;
  const text = cause || "No error was recorded";
  return h(
    `article.card.failure${retrying ? ".retrying" : ""}`,
    { "data-key": id },
    size(messages),
    h(
      "div.grow.stack",
      h("h2.mono", isLinked ? h("a", { href: `failures/${id}` }, text) : text),
      h(
        "div.badges",
        retrying ? badge("warning", "Retrying") : badge("error", "Dead"),
        badge("none", destination ? `Destination ${destination}` : `Consumer ${consumer}`),
        badge("none", `Topic ${topic}`),
        retrying
          ? h("span.muted", "The oldest was enqueued ", ago(failure.first_at))
          : h("span.muted", "First ", ago(failure.first_at), ", last ", ago(failure.last_at)),
      ),
      repairButtons(failureSubject(failure)),
    ),
  );
}

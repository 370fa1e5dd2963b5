// The messages of one cause.

import { ApiError, get, href, reason } from "../api.js";
import { h } from "../dom.js";
import { ago, count, due, number, prose } from "../format.js";
import { icon } from "../icons.js";
import { payloadView } from "../payload.js";
import { contentOf, failureSubject, repairButtons } from "../repair.js";
import { canAct, readOnlyHint } from "../session.js";
import { Ticks } from "../ticks.js";
import { traceView } from "../trace.js";
import {
  button,
  card,
  copy,
  dialog,
  empty,
  facts,
  heading,
  loading,
  notice,
  table,
} from "../widgets.js";
import { failureCard } from "./failures.js";

/** @param {import("../page.js").Page} page */
export function failure(page) {
  /** @type {Api.FailurePage | null | undefined} Null if no message has this cause. */
  let found;
  /** @type {Ticks<Api.FailedMessage>} */
  const ticks = new Ticks(page, (m) => m.seq ?? m.letter ?? m.id);
  page.show(() => {
    const top = [
      h("a.back", { href: "failures" }, icon("back"), "Failures"),
      heading("Failure", "Messages that failed for the same reason."),
    ];
    if (found === undefined) return [top, page.problems(), loading(page)];
    if (found === null) {
      const others = h("a", { href: "failures" }, "Show the remaining failures");
      return [
        top,
        h(
          "div.card",
          empty(
            "none",
            "No message has this cause now",
            "They may have succeeded, or been discarded. ",
            others,
            ".",
          ),
        ),
      ];
    }
    const { messages, next, examined } = found;
    const { retrying, consumer } = found.failure;
    const rows = messages.map((m) => [
      h(
        "div.ticked",
        ticks.box([m], `Select ${m.id ?? m.letter}`),
        h(
          "div",
          m.id
            ? h("a.mono.id", { href: href(`messages/${m.id}`, { seq: m.seq }) }, m.id)
            : "No message ID",
          m.key && h("div.mono.muted.clip", m.key),
        ),
      ),
      h("div.mono.muted.clip.preview", { title: m.error }, m.error),
      retrying && !m.attempts
        ? h("span", { title: "Its failures use no attempts" }, "None used")
        : number(m.attempts),
      m.next_attempt_at ? due(m.next_attempt_at) : ago(m.failed_at),
      number(m.behind),
      m.letter && button("Record", null, { onclick: () => showLetter(m.letter ?? "") }),
    ]);
    const when = retrying ? "#Next attempt" : "#Last attempt";
    const columns = ["Message", "Error", "#Attempts", when, "#Blocks", "_Content"].slice(
      0,
      !consumer ? 4 : retrying ? 5 : 6,
    );
    const footer = h(
      "footer",
      h("span.muted.grow", `Oldest first. Examined ${count(examined, "failure")} for this page.`),
      page.query.has("after") && h("a.button", { href: page.link({ after: null }) }, "First"),
      !!next && h("a.button", { href: page.link({ after: next }) }, "Next"),
    );
    const list = card(
      "Messages",
      canAct() && [
        ticked(found.failure, ticks.among(messages)),
        ticks.box(messages, "Select this page", true),
      ],
      table(
        columns,
        rows.map((row) => row.slice(0, columns.length)),
      ),
      footer,
    );
    return [
      top,
      page.problems(),
      readOnlyHint(),
      failureCard(found.failure, false),
      found.sample && sample(found.sample),
      list,
    ];
  });
  page.load(async () => {
    found = await get(`failures/${page.id}`, { after: page.query.get("after"), limit: 25 }).catch(
      (error) => {
        if (error instanceof ApiError && error.kind === "not_found") return null;
        throw error;
      },
    );
  }, 5);
}

/** @param {Api.FailureSample} sample */
function sample({ id, error, trace }) {
  const aside = [
    id && h("a.mono", { href: `messages/${id}` }, id),
    trace && copy("Copy the stack trace", trace),
  ];
  const note =
    trace === "[hidden]"
      ? prose(
          "A rule in `ui.hidden_payloads` hides this topic's errors. `outbox failures` shows them.",
        )
      : !trace && "The consumer recorded no stack trace for this error.";
  return card(
    "Error and stack trace",
    aside,
    h(
      "div.padded.stack",
      h("p.error-text", error),
      note ? h("p.muted", note) : traceView(trace ?? ""),
    ),
  );
}

/**
 * Returns the buttons that repair only `rows` of a failure.
 * @param {Api.Failure} failure
 * @param {Api.FailedMessage[]} rows
 */
function ticked(failure, rows) {
  const [first] = rows;
  if (!first) return null;
  const only = failure.consumer
    ? { letters: rows.map((m) => m.letter ?? "") }
    : { seqs: rows.map((m) => m.seq ?? 0) };
  return h(
    "div.actions",
    { role: "group", "aria-label": "Selected messages" },
    h("strong", `${number(rows.length)} selected`),
    repairButtons({
      ...failureSubject(failure),
      target:
        failure.consumer && failure.retrying
          ? { consumer: failure.consumer, messages: rows.map((m) => m.id ?? "") }
          : { failure: failure.id, ...only },
      messages: rows.length,
      error: first.error,
      example: () => contentOf(first, failure.destination),
    }),
  );
}

/** @param {string} id */
async function showLetter(id) {
  const box = dialog();
  try {
    const { letter, key, headers, payload } = /** @type {Api.Letter} */ (
      await get(`letters/${id}`)
    );
    const position = `${letter.topic}, partition ${letter.partition}, offset ${letter.offset}`;
    const details = facts([["Record", position], ["Key", key?.text], ...Object.entries(headers)]);
    box.show(
      "Record",
      h("p.error-text", letter.error),
      h("div.card", details),
      h("div.card", payloadView(payload, "Payload text")),
    );
  } catch (error) {
    box.show("Record", notice("error", reason(error)));
  }
}

// The server's verdict on the overview: its headline, its checks, and the causes of failures.

import { href } from "../api.js";
import { h } from "../dom.js";
import { ago, capital, count, figure, prose } from "../format.js";
import { icon } from "../icons.js";
import { TONES, consumerPath, sum } from "../lifecycle.js";
import { button, card } from "../widgets.js";

/** @type {Record<Api.VerdictState, [Api.Severity, string]>} */
const STATES = {
  ok: ["ok", "Everything is flowing."],
  warning: ["warning", "Something needs attention."],
  unknown: ["warning", "The state is unknown."],
  error: ["error", "Something is broken."],
};

/** Problems that the headline lists. The card with all checks has the others. */
const PROBLEMS_MAX = 8;
const CAUSES_MAX = 4;

/**
 * Returns the page that shows more about a finding, if there is one.
 * @param {Api.Finding} finding
 */
function pageOf({ check, destination, consumer, state }) {
  if (check === "reconciliation") return href("reconcile", { destination });
  if (check === "dead" || check === "dead_letters")
    return href("failures", { destination, consumer });
  if (consumer) return consumerPath(consumer);
  if (check === "waiting")
    return state === "error" ? "destinations" : href("failures", { destination });
  return check === "relays" ? "destinations" : null;
}

/** @param {Api.Finding} finding */
function row(finding) {
  const { severity, text, hint } = finding;
  const url = severity === "ok" ? null : pageOf(finding);
  return h(
    `${url ? "a" : "div"}.issue.${severity}`,
    { href: url },
    icon(severity),
    h(
      "div.grow",
      h("div", prose(capital(text))),
      hint && h("p", h("strong", "Fix: "), prose(hint)),
    ),
    url && icon("next"),
  );
}

/** @param {Api.Verdict} verdict */
export function headline({ state, headline, problems }) {
  const [tone, title] = STATES[state];
  const more = problems.length - PROBLEMS_MAX;
  return h(
    "section.card.issues",
    { "aria-label": "Verdict", "data-key": "verdict" },
    h(
      `div.issue.headline.${tone}`,
      { role: "status" },
      icon(tone),
      h("div.grow", h("strong", title), !problems.length && ` ${capital(headline)}.`),
    ),
    problems.slice(0, PROBLEMS_MAX).map(row),
    more > 0 && h("p.padded.muted", `The card Doctor lists ${count(more, "more problem")}.`),
  );
}

/**
 * A destination's causes can be minutes older than `state`. Where the two differ, a cause has its
 * share in place of a number.
 * @param {{groups: Api.Failure[], untried: Api.Untried[]}} failures
 * @param {Api.Overview} state
 */
export function causes({ groups, untried }, { destinations, consumers }) {
  const now = (/** @type {Api.Failure} */ f) =>
    destinations.find(({ name }) => name === f.destination)?.[f.retrying ? "retrying" : "dead"];
  const amount = (/** @type {Api.Failure} */ f) => {
    if (f.consumer) return (f.estimated ? "~" : "") + count(f.messages);
    const alike = [...groups.filter((g) => g.state === f.state), ...(f.retrying ? untried : [])];
    const then = sum(alike.filter((g) => g.destination === f.destination).map((g) => g.messages));
    const share = Math.max(1, Math.round((100 * f.messages) / then));
    return then === now(f) ? count(f.messages) : `${share} % of the messages`;
  };
  const row = (/** @type {Api.Failure} */ f) =>
    h(
      `a.issue.${TONES[f.state]}`,
      { href: `failures/${f.id}`, "data-key": f.id },
      icon(TONES[f.state]),
      h(
        "div.grow",
        h("strong", `${amount(f)} ${f.state} at ${f.destination ?? f.consumer}`),
        h(
          "span.muted",
          ` · ${f.type ?? f.topic}`,
          !!f.behind && ` · ${figure(f.behind, f.estimated)} blocked`,
        ),
        h("p.mono", f.cause),
      ),
      icon("next"),
    );
  // A consumer's only cause takes the figures that the rest of the page shows.
  const aligned = (/** @type {Api.Failure} */ f) => {
    const c = consumers.find(({ name }) => name === f.consumer);
    const isOnly =
      f.state === "retrying" && !groups.some((g) => g !== f && g.consumer === f.consumer);
    return isOnly && c?.retrying && c.counts_exact
      ? { ...f, messages: c.retrying, behind: c.blocked }
      : f;
  };
  const current = groups.filter((f) => f.consumer || now(f)).map(aligned);
  const all = h(
    "a",
    { href: "failures" },
    current.length > CAUSES_MAX ? `Show all ${current.length}` : "Show all",
  );
  return current.length > 0 && card("Failures", all, current.slice(0, CAUSES_MAX).map(row));
}

/**
 * The problems are those of `verdict`, which has the same figures as the rest of the page.
 * @param {Api.Diagnosis} diagnosis
 * @param {Api.Verdict} verdict
 * @param {() => void} onclick
 */
export function checks({ findings, checked_at: at }, { problems }, onclick) {
  const passed = findings.filter(
    ({ state, check }) =>
      state === "ok" &&
      (check === "broker" || !problems.some((problem) => problem.check === check)),
  );
  return card(
    "Doctor",
    [h("span.muted", "Checked ", ago(at)), button("Check again", "resend", { onclick })],
    problems.map(row),
    passed.length > 0 &&
      h("details.passed", h("summary", `${count(passed.length, "check")} passed`), passed.map(row)),
  );
}

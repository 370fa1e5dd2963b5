// The server's verdict on the overview: its headline, its checks, and the causes of failures.

import { href } from "../api.js";
import { h } from "../dom.js";
import { ago, capital, count, prose } from "../format.js";
import { icon } from "../icons.js";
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

/**
 * Returns the page that shows more about a finding, if there is one.
 * @param {Api.Finding} finding
 */
function pageOf({ check, destination, consumer, state }) {
  if (check === "reconciliation") return href("reconcile", { destination });
  if (check === "dead" || check === "dead_letters")
    return href("failures", { destination, consumer });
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
 * The causes were counted at another time than `state`. Where the two differ, a cause has its share
 * in place of a number.
 * @param {Api.FailureList} list
 * @param {Api.Overview} state
 */
export function causes({ failures, retrying, untried }, { destinations, consumers }) {
  const now = (/** @type {Api.Failure} */ f) =>
    (f.destination
      ? destinations.find(({ name }) => name === f.destination)?.[f.retrying ? "retrying" : "dead"]
      : consumers.find(({ name }) => name === f.consumer)?.dead) ?? 0;
  const amount = (/** @type {Api.Failure} */ f) => {
    const then = (f.retrying ? [...retrying, ...untried] : failures)
      .filter(
        (g) =>
          g.destination === f.destination && ("consumer" in g ? g.consumer === f.consumer : true),
      )
      .reduce((sum, g) => sum + g.messages, 0);
    const share = Math.max(1, Math.round((100 * f.messages) / then));
    return then === now(f) ? count(f.messages) : `${share} % of the messages`;
  };
  const row = (/** @type {Api.Failure} */ f) => {
    const tone = f.retrying ? "warning" : "error";
    const where = f.destination ? `at ${f.destination}` : `at consumer ${f.consumer}`;
    return h(
      `a.issue.${tone}`,
      { href: `failures/${f.id}` },
      icon(tone),
      h(
        "div.grow",
        h("strong", `${amount(f)} ${f.retrying ? "retrying" : "dead"} ${where}`),
        h("p.mono", f.cause),
      ),
      icon("next"),
    );
  };
  const largest = [...failures, ...retrying]
    .filter(now)
    .sort((a, b) => b.messages - a.messages)
    .slice(0, 3);
  const all = h("a", { href: "failures" }, "Show all");
  return largest.length > 0 && card("Most frequent causes", all, largest.map(row));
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

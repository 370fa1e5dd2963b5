// A destination, a consumer, or both as one: its row, its card, and its pause.

import { call, href } from "../api.js";
import { h } from "../dom.js";
import { count, duration, figure, number, prose } from "../format.js";
import { TONES, consumerPath, listOf, oldest, total } from "../lifecycle.js";
import { navigate, refresh } from "../page.js";
import { retryButton } from "../repair.js";
import { canAct } from "../session.js";
import { button, card, confirm, facts, healthBadge, select, table, tally } from "../widgets.js";

/** @import { Place } from "../lifecycle.js" */

/**
 * @param {Place} place
 * @param {Parameters<typeof listOf>[1]} state
 */
function counted(place, state) {
  const [value, isEstimate] = total(place, state);
  return tally(value, listOf(place, state), TONES[state], isEstimate);
}

/** @param {Place} place */
const rate = ({ consumers: [c], destinations: [d] }) =>
  number(c ? c.applied_per_second : d?.sent_per_second);

/** @param {Place} place */
const backlog = (place) =>
  place.destinations.length || place.consumers[0]?.waiting != null
    ? figure(...total(place, "backlog"))
    : "–";

/** @param {Place} place */
function emptyIn({ destinations, consumers }) {
  const times = [...destinations, ...consumers]
    .filter((one) => one.waiting)
    .map((one) => one.empty_in_seconds ?? NaN);
  const seconds = Math.max(0, ...times);
  return seconds > 0 && ` Empty in ${duration(seconds)}.`;
}

/**
 * @param {import("../page.js").Page} page
 * @param {Place[]} places
 */
export function placeFilter(page, places) {
  const options = places.map(({ name, consumers }) =>
    consumers.length
      ? [`consumer:${name}`, `Consumer ${name}`]
      : [`destination:${name}`, `Destination ${name}`],
  );
  const kind = ["destination", "consumer"].find((kind) => page.query.has(kind));
  const onchange = (/** @type {{target: HTMLSelectElement}} */ { target: { value } }) => {
    const [, kind = "consumer", name] = /^(\w+):(.*)$/s.exec(value) ?? [];
    navigate(page.link({ destination: null, consumer: null, [kind]: name }));
  };
  return select(
    { id: "subject", "aria-label": "Destination or consumer", onchange },
    [["", "Everywhere"], ...options],
    kind ? `${kind}:${page.query.get(kind)}` : "",
  );
}

/** @param {Place[]} places */
export function placeTable(places) {
  const rows = places.map((place) => {
    const {
      name,
      health,
      consumers: [c],
    } = place;
    const url = c ? consumerPath(name) : href("messages", { destination: name });
    return [
      h(
        "div",
        h("a.name", { href: url }, name),
        h("div.muted", h("small", c ? "Consumer" : "Destination")),
      ),
      h(
        "div.state",
        healthBadge(health),
        h("span.muted", { title: health.summary }, prose(health.summary), emptyIn(place)),
      ),
      rate(place),
      backlog(place),
      duration(oldest(place) || null),
      .../** @type {const} */ (["retrying", "postponed", "blocked", "dead"]).map((state) =>
        counted(place, state),
      ),
    ];
  });
  const figures = ["Done/s", "Backlog", "Oldest", "Retrying", "Postponed", "Blocked", "Dead"];
  return table(["Name", "State", ...figures.map((name) => `#${name}`)], rows);
}

/**
 * @param {Place} place
 * @param {string} title
 * @param {import("../dom.js").Leaf} [action]
 */
export function placeCard(place, title, action) {
  const {
    health,
    destinations,
    consumers: [c],
  } = place;
  /** @type {(name: string, value: import("../dom.js").Child) => HTMLElement} */
  const cell = (name, value) => h("div", h("dt", name), h("dd", value));
  const isPaused = c?.paused || destinations.some((d) => d.paused);
  const toggle =
    canAct() &&
    (c?.has_queue || destinations.length > 0) &&
    button(isPaused ? "Resume" : "Pause", isPaused ? "play" : "pause", {
      onclick: () => (isPaused ? resume(place) : pause(place)),
    });
  const age = oldest(place);
  return card(
    title,
    [healthBadge(health), retryButton(place), action, toggle],
    h(
      "dl.counts",
      cell(
        "waiting",
        c && c.pending == null && !destinations.length ? "–" : counted(place, "waiting"),
      ),
      c && cell("running", h(c.running ? "span" : "span.muted", number(c.running))),
      /** @type {const} */ (["retrying", "postponed", "blocked", "dead"]).map((state) =>
        cell(state, counted(place, state)),
      ),
      cell("done/s", rate(place)),
    ),
    facts([
      ["State", [prose(health.summary), emptyIn(place)]],
      ["Backlog", age ? `${backlog(place)}, the oldest for ${duration(age)}` : null],
      ...destinations.flatMap(deliveryFacts),
    ]),
  );
}

/**
 * @param {Api.Destination} d
 * @returns {[string, import("../dom.js").Child][]}
 */
function deliveryFacts(d) {
  const some = (/** @type {"resending" | "blocked_keys" | "expired"} */ name) =>
    d[name] ? figure(d[name], d.estimated.includes(name)) : null;
  const expired = href("messages", { destination: d.name, state: "expired" });
  return [
    ["Topics", h("span.mono", d.topics.join(", "))],
    ["Delivered to", h("span.mono", d.broker)],
    ["Led by", d.relay ?? "No relay"],
    ["In a resend", some("resending")],
    ["Blocked keys", some("blocked_keys")],
    ["Expired", some("expired") && h("a", { href: expired }, some("expired"))],
  ];
}

/** @param {Api.Destination} d */
const destinationPath = (d) => `destinations/${d.name}`;

/** @param {Place} place */
function pause({ name, destinations, consumers: [c] }) {
  const [paths, effect] = c?.has_queue
    ? [[consumerPath(name)], "Its running handlers finish, and no others start."]
    : [destinations.map(destinationPath), "The relay stops sending within a second."];
  ask("Pause", name, `${effect} New messages wait, and none is lost.`, paths);
}

/** @param {Place} place */
function resume(place) {
  const [messages, isEstimate] = total(place, "backlog");
  const text = `It continues where it stopped, with a backlog of ${isEstimate ? "about " : ""}${count(messages)}.`;
  ask("Resume", place.name, text, [
    ...place.consumers.filter((c) => c.paused).map((c) => consumerPath(c.name)),
    ...place.destinations.filter((d) => d.paused).map(destinationPath),
  ]);
}

/** @type {(verb: string, name: string, text: string, paths: string[]) => void} */
const ask = (verb, name, text, paths) =>
  confirm(`${verb} ${name}?`, text, `${verb} ${name}`, async () => {
    for (const path of paths) {
      const result = await call("POST", `${path}/${verb.toLowerCase()}`).finally(refresh);
      if (result?.changed === false)
        throw new Error(`It was already ${verb.toLowerCase()}d. Nothing was changed.`);
    }
  });

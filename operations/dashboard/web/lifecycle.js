// The states of a message, and the places that count them: destinations and consumers.

import { href } from "./api.js";

/** @type {Record<Api.LifecycleState, import("./widgets.js").Tone>} */
export const TONES = {
  waiting: "waiting",
  running: "waiting",
  retrying: "warning",
  postponed: "warning",
  blocked: "warning",
  dead: "error",
  done: "ok",
};

/** @type {Record<Api.MessageState, [import("./widgets.js").Tone, string]>} The API's names at a destination. */
export const DELIVERY_STATES = {
  pending: ["waiting", "waiting"],
  retrying: ["warning", "retrying"],
  scheduled: ["waiting", "postponed"],
  parked: ["warning", "blocked"],
  dead: ["error", "dead"],
  sent: ["ok", "done (sent)"],
  expired: ["error", "done (expired)"],
  discarded: ["none", "done (discarded)"],
};

/** The field that holds each figure: of a destination, and of a consumer. */
const FIELDS = /** @type {const} */ ({
  backlog: ["waiting", "waiting"],
  waiting: ["pending", "pending"],
  retrying: ["retrying", "retrying"],
  postponed: ["scheduled", "postponed"],
  blocked: ["parked", "blocked"],
  dead: ["dead", "dead"],
});

/** @typedef {keyof typeof FIELDS} Figure */
/** @typedef {{destinations: Api.Destination[], consumers: Api.Consumer[]}} Sides */
/** @typedef {Sides & {name: string, health: Api.Health}} Place */

/**
 * Returns each consumer together with its `inbox:` destinations, and each other destination.
 * @param {Api.Overview} overview
 * @returns {Place[]}
 */
export function places({ destinations, consumers }) {
  const alone = destinations.filter((d) => !consumers.some((c) => c.name === d.consumer));
  const rank = (/** @type {Api.Health} */ { severity }) =>
    ["ok", "warning", "error"].indexOf(severity);
  return [
    ...alone.map((d) => ({ name: d.name, health: d.health, destinations: [d], consumers: [] })),
    ...consumers.map((c) => {
      const own = destinations.filter((d) => d.consumer === c.name);
      const health = own.reduce(
        (worst, d) => (rank(d.health) + Number(d.paused) > rank(worst) ? d.health : worst),
        c.health,
      );
      return { name: c.name, health, destinations: own, consumers: [c] };
    }),
  ];
}

/** @param {(number | null | undefined)[]} values */
export const sum = (values) => values.map((value) => value ?? 0).reduce((a, b) => a + b, 0);

/**
 * Returns a figure of both sides together, and whether it is an estimate.
 * @param {Sides} sides
 * @param {Figure} figure
 * @returns {[number, boolean]}
 */
export function total({ destinations, consumers }, figure) {
  const [atRelay, atConsumer] = FIELDS[figure];
  return [
    sum([...destinations.map((d) => d[atRelay]), ...consumers.map((c) => c[atConsumer])]),
    destinations.some((d) => d.estimated.includes(atRelay)) ||
      consumers.some((c) => !c.counts_exact && c[atConsumer]),
  ];
}

/**
 * Returns the age of the oldest message in the backlog, in seconds.
 * @param {Sides} sides
 */
export const oldest = ({ destinations, consumers }) =>
  Math.max(0, ...[...destinations, ...consumers].map((one) => one.oldest_seconds ?? 0));

/** @param {string} name */
export const consumerPath = (name) => `consumers/${encodeURIComponent(name)}`;

/**
 * Returns the page that lists the messages in a state, or the failures that block them.
 * @param {Place} place
 * @param {Exclude<Figure, "backlog">} state
 */
export function listOf({ name, consumers: [consumer], destinations: [destination] }, state) {
  const [atRelay, atConsumer] = FIELDS[state];
  if (state === "dead" || state === "retrying")
    return href("failures", { [consumer ? "consumer" : "destination"]: name, state });
  if (!consumer?.[atConsumer])
    return href("messages", { destination: destination?.name, state: atRelay });
  if (state === "waiting") return href("messages", { destination: destination?.name });
  return href("failures", { consumer: name, state: state === "blocked" ? null : state });
}

/**
 * Returns whether an `inbox:` destination has handed a message to its consumer, whose state then
 * stands for both.
 * @param {Api.DeliverySummary} delivery
 * @param {{consumer: string}[]} reached
 */
export const hasArrived = ({ state, consumer }, reached) =>
  state === "sent" && reached.some((one) => one.consumer === consumer);

// The latest overview and failures. An overview that is old or fails shows as unknown, never as healthy.

import { get } from "./api.js";
import { duration } from "./format.js";

/** An overview is old this many milliseconds after it arrived. It is requested every 2 s. */
const AGE_MAX = 20_000;

/** @type {{overview?: Api.Overview, at: number, failed: boolean}} Kept, so that a filter does not blank the page. */
const latest = { at: 0, failed: false };

/**
 * Loads the overview while `page` is open. Returns a function that returns the latest one.
 * @param {import("./page.js").Page} page
 * @returns {() => Api.Overview | undefined}
 */
export function followOverview(page) {
  page.load(async () => {
    const overview = await get("overview").catch((error) => {
      latest.failed = true;
      throw error;
    });
    Object.assign(latest, { overview, at: Date.now(), failed: false });
  }, 2);
  // A request that hangs redraws nothing.
  const timer = setInterval(() => (page.isOpen ? page.redraw() : clearInterval(timer)), 5000);
  return () => {
    const { overview, at, failed } = latest;
    if (!overview) return undefined;
    const age = Date.now() - at;
    if (failed || age > AGE_MAX) return outdated(overview, age);
    const isDoubtful = overview.verdict.state === "ok" && page.problems().length > 0;
    return isDoubtful ? { ...overview, verdict: unknown("a request has failed") } : overview;
  };
}

/**
 * @param {string} headline
 * @returns {Api.Verdict}
 */
const unknown = (headline) => ({ state: "unknown", headline, problems: [] });

/**
 * @param {Api.Overview} overview
 * @param {number} age in milliseconds
 * @returns {Api.Overview}
 */
function outdated(overview, age) {
  /** @type {Api.Health} */
  const health = { state: "unknown", severity: "warning", summary: "These figures are old." };
  return {
    ...overview,
    verdict: unknown(`the figures below arrived ${duration(Math.ceil(age / 1000))} ago`),
    destinations: overview.destinations.map((one) => ({ ...one, health })),
    consumers: overview.consumers.map((one) => ({ ...one, health })),
  };
}

/** @type {{all?: Api.FailureList, handlers?: Api.HandlerFailures}} */
const counted = {};

/**
 * Loads the failures while `page` is open. Those of handlers come by a request of their own, which
 * never waits for the full count.
 * @param {import("./page.js").Page} page
 */
export function followFailures(page, seconds = 2) {
  page.load(async () => (counted.all = await get("failures")), seconds);
  page.load(async () => (counted.handlers = await get("handler-failures")), seconds);
  return () => {
    const { all, handlers } = counted;
    const detailed = handlers?.failures ?? [];
    const others = [...(all?.failures ?? []), ...(all?.retrying ?? [])].filter(
      ({ consumer }) => !consumer || (handlers && !handlers.consumers.includes(consumer)),
    );
    const unread = [...(handlers?.unread_inboxes ?? []), ...(all?.unread_inboxes ?? [])];
    return {
      // What fails now comes first, so that old dead messages do not bury a bad deploy.
      groups: [...detailed, ...others].sort(
        (a, b) => Number(b.retrying) - Number(a.retrying) || b.messages - a.messages,
      ),
      untried: all?.untried ?? [],
      unread: [...new Map(unread.map((one) => [one.inbox, one])).values()],
      countedAt: handlers && all?.counted_at,
    };
  };
}

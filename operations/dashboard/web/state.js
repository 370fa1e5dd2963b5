// The latest overview. It shows as unknown when it is old or a request fails, never as healthy.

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

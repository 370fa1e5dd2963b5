// The list of stores, worst first.

import { get } from "../api.js";
import { h, submit } from "../dom.js";
import { ago, capital, count, figure, number, prose } from "../format.js";
import { refresh } from "../page.js";
import { badge, empty, heading, loading, notice, table } from "../widgets.js";

const PAGE_ROWS = 50;
/** The list is old this many milliseconds after it arrived. It is requested every second. */
const AGE_MAX = 20_000;

/** @type {Record<Api.StoreState, [import("../widgets.js").Tone, string]>} */
const STATES = {
  error: ["error", "Broken"],
  unknown: ["warning", "Unknown"],
  warning: ["warning", "Warning"],
  checking: ["none", "Checking"],
  ok: ["ok", "Healthy"],
};

/** @type {{list?: Api.StorePage, at: number}} Kept, so that a filter does not blank the page. */
const latest = { at: 0 };

/** @param {import("../page.js").Page} page */
export function stores(page) {
  page.show(() => {
    const { list, at } = latest;
    const top = heading(
      "Stores",
      list?.unread
        ? `Worst first. ${count(list.unread, "store")} not read yet.`
        : list?.counts.checking
          ? "Worst first. Every store was read, and the slow checks are running."
          : "Worst first. Open a store to inspect and repair it.",
    );
    if (!list) return [top, page.problems(), loading(page)];
    const isOld = page.problems().length > 0 || Date.now() - at > AGE_MAX;
    return [
      top,
      page.problems(),
      list.outages.map(outage),
      list.problems.map((text) => notice("warning", `Stores may be missing. ${capital(text)}`)),
      !isOld && totals(page, list.counts),
      h(
        "section.card.stores",
        { "aria-label": "Stores" },
        search(page),
        results(page, list, isOld),
      ),
    ];
  });
  page.load(async () => {
    const list = await get("stores", { ...Object.fromEntries(page.query), limit: PAGE_ROWS });
    Object.assign(latest, { list, at: Date.now() });
  }, 1);
  // A request that hangs redraws nothing.
  const timer = setInterval(() => (page.isOpen ? page.redraw() : clearInterval(timer)), 5000);
}

/** @param {Api.ServerOutage} outage */
const outage = ({ server, stores, error }) =>
  notice(
    "error",
    h(
      "div",
      h("strong", `Server ${server} is unavailable, with ${count(stores, "store")}. `),
      prose(capital(error)),
    ),
  );

/** @param {Api.StoreCounts} counts */
const sum = (counts) => Object.values(counts).reduce((all, one) => all + one);

/**
 * The counts by state, which are also the filter.
 * @param {import("../page.js").Page} page
 * @param {Api.StoreCounts} counts
 */
function totals(page, counts) {
  /** @type {(state: string, tone: string, name: string, stores: number) => HTMLElement} */
  const total = (state, tone, name, stores) =>
    h(
      `a.card.${stores ? tone : "none"}`,
      {
        href: page.link({ state, offset: null }),
        id: `state-${state}`,
        "aria-current": state === (page.query.get("state") ?? "") && "true",
      },
      h("span.muted", name),
      " ",
      h("strong", number(stores)),
    );
  const states = /** @type {Api.StoreState[]} */ (Object.keys(STATES));
  return h(
    "nav.states",
    { "aria-label": "States" },
    total("", "plain", "All", sum(counts)),
    states.map((state) => total(state, ...STATES[state], counts[state])),
  );
}

/** @param {import("../page.js").Page} page */
function search(page) {
  const oninput = (/** @type {{target: HTMLInputElement}} */ { target }) => {
    page.query.set("search", target.value);
    page.query.delete("offset");
    history.replaceState(null, "", page.link({}));
    refresh();
  };
  return h(
    "form.padded",
    { role: "search", onsubmit: submit(refresh) },
    h("input", {
      type: "search",
      id: "search",
      value: page.query.get("search"),
      "aria-label": "Search",
      placeholder: "Search by store, server or relay",
      autocomplete: "off",
      autocapitalize: "none",
      spellcheck: "false",
      oninput,
    }),
  );
}

/**
 * @param {import("../page.js").Page} page
 * @param {Api.StorePage} list
 * @param {boolean} isOld
 */
function results(page, { stores, counts, next }, isOld) {
  if (!stores.length) {
    return [...page.query.values()].some(Boolean)
      ? empty("search", "No store matches", h("a", { href: "." }, "Show all stores"))
      : empty("stores", "No stores", "The configuration lists none, and none was discovered.");
  }
  const state = /** @type {Api.StoreState | null} */ (page.query.get("state"));
  const offset = Number(page.query.get("offset"));
  const range = `${number(offset + 1)} to ${number(offset + stores.length)}`;
  const link = (/** @type {string} */ text, /** @type {number} */ to) =>
    h("a.button", { href: page.link({ offset: to > 0 ? to : null }), id: text }, text);
  return [
    table(
      ["Store", "State", "#Backlog", "#Retrying", "#Dead", "Relay", "#Read"],
      stores.map((store) => row(isOld ? outdated(store) : store)),
    ),
    h(
      "footer",
      h("span.muted.grow", `${range} of ${count(state ? counts[state] : sum(counts), "store")}`),
      offset > 0 && link("Previous", offset - PAGE_ROWS),
      !!next && link("Next", next),
    ),
  ];
}

/**
 * @param {Api.StoreSummary} store
 * @returns {Api.StoreSummary}
 */
const outdated = (store) =>
  store.state === "ok" ? { ...store, state: "unknown", headline: "this list is old" } : store;

/** @param {Api.StoreSummary} store */
function row(store) {
  const { name, server, state, headline, backlog, retrying, dead, relays, read_at: at } = store;
  // Each store has a page of its own, which the target makes the browser load.
  const link = { href: `stores/${encodeURIComponent(name)}/`, target: "_self" };
  return [
    h("div", h("a", link, h("strong", name)), h("div.muted.mono", server)),
    h("div.finding", badge(...STATES[state]), h("span", prose(capital(headline)))),
    h(backlog ? "span" : "span.muted", figure(backlog, !store.backlog_exact)),
    h(retrying ? "span.tally.warning" : "span.muted", figure(retrying, !store.retrying_exact)),
    h(dead ? "span.tally.error" : "span.muted", figure(dead, !store.dead_exact)),
    relays.length ? relays.map((relay) => h("div.clip", { title: relay }, relay)) : "–",
    h("span.muted", ago(at)),
  ];
}

// The frame around the views, and the routing between them.

import { call, get, pause, reason } from "./api.js";
import { h, render } from "./dom.js";
import { compact, zone } from "./format.js";
import { icon } from "./icons.js";
import { followJobs } from "./jobs.js";
import { sum } from "./lifecycle.js";
import { Page, navigate } from "./page.js";
import { brand, environment, listPath, session, showLogin, store, storeName } from "./session.js";
import { followFailures } from "./state.js";
import { restoreTheme, toggleTheme } from "./theme.js";
import { audit } from "./views/audit.js";
import { consumer, consumers } from "./views/consumers.js";
import { data } from "./views/data.js";
import { destinations } from "./views/destinations.js";
import { failure } from "./views/failure.js";
import { failures } from "./views/failures.js";
import { message } from "./views/message.js";
import { messages } from "./views/messages.js";
import { overview } from "./views/overview.js";
import { reconcile } from "./views/reconcile.js";
import { stores } from "./views/stores.js";
import { timer, timers } from "./views/timers.js";
import { heading, iconButton, notice } from "./widgets.js";

/** @typedef {(page: Page) => void} View */
/** @typedef {{path: string, name: string, icon: import("./icons.js").IconName, list: View, item?: View}} Section */
/** @type {Section[]} */
const STORE_SECTIONS = [
  { path: "", name: "Overview", icon: "overview", list: overview },
  { path: "messages", name: "Messages", icon: "messages", list: messages, item: message },
  { path: "failures", name: "Failures", icon: "warning", list: failures, item: failure },
  { path: "consumers", name: "Consumers", icon: "consumers", list: consumers, item: consumer },
  { path: "destinations", name: "Destinations", icon: "destinations", list: destinations },
  { path: "timers", name: "Timers", icon: "waiting", list: timers, item: timer },
  { path: "reconcile", name: "Reconcile", icon: "reconcile", list: reconcile },
  { path: "data", name: "Data", icon: "hidden", list: data },
  { path: "audit", name: "Audit log", icon: "audit", list: audit },
];
const IS_LIST = !!listPath && !storeName;
/** @type {Section[]} */
const SECTIONS = IS_LIST
  ? [{ path: "", name: "Stores", icon: "stores", list: stores }]
  : STORE_SECTIONS;

/** @type {Page[]} The sidebar and the jobs, while a user is logged in. */
let frame = [];
/** @type {Page | undefined} */
let current;

const currentPath = () => location.pathname.slice(new URL(document.baseURI).pathname.length);

/** @param {number} failed */
function sidebar(failed) {
  const links = SECTIONS.map(({ path, name, icon: symbol }) =>
    h(
      "a",
      { href: path || ".", "aria-current": currentPath().split("/")[0] === path ? "page" : null },
      icon(symbol),
      h("span", name),
      path === "failures" && failed > 0 && h("span.count", compact(failed)),
    ),
  );
  const isAnonymous = session.method === "none";
  const role = isAnonymous
    ? session.role === "operator"
      ? "Actions allowed"
      : "Read-only"
    : session.role;
  const logOut = () => call("DELETE", "session").finally(() => location.reload());
  const account = h(
    "div.account",
    h("div.grow", h("strong", isAnonymous ? "No login" : session.user), h("small", role)),
    iconButton("Switch between light and dark", "theme", toggleTheme),
    session.method === "password" && iconButton("Log out", "leave", logOut),
  );
  const chosen =
    storeName && h("div.chosen", h("a", { href: listPath }, icon("back"), "All stores"), store());
  return [brand(), chosen, h("nav", { "aria-label": "Sections" }, links), account];
}

function route() {
  const [old, path] = [document.getElementById("view"), currentPath()];
  if (!old) return;
  const [previous, focused] = [current, document.activeElement?.id];
  previous?.leave();
  document.querySelector("dialog")?.close();
  const root = h("div.view", { id: "view" });
  old.replaceWith(root);
  const page = (current = new Page(root, path));
  const section = SECTIONS.find((section) => section.path === path.split("/")[0]);
  const view = page.id ? section?.item : section?.list;
  const home = IS_LIST ? "Go to the list of stores" : "Go to the overview";
  if (view) view(page);
  else page.show(() => heading("Page not found", h("a", { href: "." }, home)));
  frame[0]?.redraw();
  if (!previous) return;
  const kept = previous.path === path && focused && document.getElementById(focused);
  (kept || root.parentElement)?.focus({ preventScroll: true });
  if (!kept) scrollTo(0, 0);
}

function showFrame() {
  const [side, jobs] = [h("header.sidebar"), h("div.jobs", { role: "status" })];
  const place = h(
    "p.place.muted",
    environment(),
    h("span.mono.grow", session.store),
    h("span", `Times are in ${zone(Date.now())}`),
  );
  const main = h("main", { tabindex: -1 }, place, jobs, h("div", { id: "view" }));
  document.body.replaceChildren(
    h("button.skip", { onclick: () => main.focus() }, "Skip to the content"),
    side,
    main,
  );
  const [navigation, tray] = [new Page(side, ""), new Page(jobs, "")];
  frame = [navigation, tray];
  const failures = IS_LIST ? undefined : followFailures(navigation, 5);
  navigation.show(() => sidebar(sum(failures?.().groups.map((group) => group.messages) ?? [])));
  if (!IS_LIST) followJobs(tray);
  route();
}

async function start(problem = "") {
  for (const page of [...frame.splice(0), current]) page?.leave();
  current = undefined;
  try {
    Object.assign(session, await get("session"));
  } catch (error) {
    render(document.body, h("main.login", brand(), notice("error", reason(error))));
    await pause(3000);
    return start(problem);
  }
  if (session.user) showFrame();
  else showLogin(() => start(), problem);
}

addEventListener("popstate", route);
addEventListener(
  "logged-out",
  () => frame.length && start("Your login has expired. Nothing was changed. Log in again."),
);
addEventListener("click", (event) => {
  const link = event.target instanceof Element ? event.target.closest("a") : null;
  const isModified = event.metaKey || event.ctrlKey || event.shiftKey || event.altKey;
  if (!link?.href.startsWith(document.baseURI) || link.target || isModified) return;
  event.preventDefault();
  navigate(link.href);
});
restoreTheme();
start();

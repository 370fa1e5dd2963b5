// What a view gets: its URL, its place on the screen, and refreshes that end when the user leaves.

import { ApiError, href, reason } from "./api.js";
import { render } from "./dom.js";
import { notice } from "./widgets.js";

/** @param {string} url */
export function navigate(url) {
  history.pushState(null, "", url);
  dispatchEvent(new PopStateEvent("popstate"));
}

/** Makes everything on the screen load again, after a change. */
export const refresh = () => dispatchEvent(new Event("refresh"));

export class Page {
  #left = new AbortController();
  /** @type {() => import("./dom.js").Child} */
  #draw = () => null;
  /** @type {Map<unknown, string>} */
  #problems = new Map();

  /**
   * @param {HTMLElement} root
   * @param {string} path the path after the prefix
   */
  constructor(root, path) {
    this.root = root;
    this.path = path;
    this.id = path.split("/")[1] ?? "";
    this.query = new URLSearchParams(location.search);
  }

  get isOpen() {
    return !this.#left.signal.aborted;
  }

  leave() {
    this.#left.abort();
  }

  /**
   * Returns this page's URL with some parameters changed.
   * @param {Record<string, string | number | null | undefined>} changes
   */
  link(changes) {
    return href(this.path || ".", { ...Object.fromEntries(this.query), ...changes });
  }

  /**
   * Sets the function that draws the view, and calls it.
   * @param {() => import("./dom.js").Child} draw
   */
  show(draw) {
    this.#draw = draw;
    this.redraw();
  }

  redraw = () => {
    if (this.isOpen) render(this.root, this.#draw());
  };

  /** Returns a notice for each load that is failing. */
  problems() {
    return [...new Set(this.#problems.values())].map((text) => notice("error", text));
  }

  /**
   * Runs `load` one time, and redraws.
   * @param {() => Promise<unknown>} load
   */
  async once(load) {
    this.#problems.delete(this);
    await load().catch((error) => this.#problems.set(this, reason(error)));
    this.redraw();
  }

  /**
   * Runs `load` and redraws: now, after each change, and every `seconds` while the tab is visible.
   * After an error the last data stays on the screen, below the error.
   * @param {() => Promise<unknown>} load
   * @param {number} [seconds]
   */
  load(load, seconds) {
    const { signal } = this.#left;
    let [timer, isBusy, isWanted] = [0, false, false];
    const run = async () => {
      clearTimeout(timer);
      isWanted = isBusy;
      if (signal.aborted || isBusy) return;
      isBusy = true;
      let next = seconds;
      try {
        await load();
        this.#problems.delete(load);
      } catch (error) {
        this.#problems.set(load, reason(error));
        if (!(error instanceof ApiError)) reportError(error);
        else if (error.kind === "unavailable") next = 3;
        else if (["invalid", "not_found"].includes(error.kind)) next = undefined;
      }
      isBusy = false;
      this.redraw();
      if (isWanted) run();
      else if (next) timer = setTimeout(() => document.hidden || run(), next * 1000);
    };
    addEventListener("refresh", run, { signal });
    addEventListener("resize", this.redraw, { signal });
    // The redraw comes first, because what was on the screen may be old by now.
    const onVisible = () => document.hidden || (this.redraw(), run());
    if (seconds) document.addEventListener("visibilitychange", onVisible, { signal });
    run();
  }
}

// Line icons on a grid of 24 by 24.

import { h } from "./dom.js";

const RING = "M12 3a9 9 0 1 0 0 18a9 9 0 0 0 0-18";
const PATHS = {
  overview: "M3 13h4l3-8 4 14 3-6h4",
  messages: "M4 5h16v14H4zM4 7l8 6 8-6",
  warning: "M12 4l9 16H3zM12 10v4M12 17v.1",
  reconcile: "M12 3l8 3v6c0 4-3 7.5-8 9-5-1.5-8-5-8-9V6zM8.5 12l2.5 2.5 4.5-5",
  destinations: "M3 12h6l5-6h7M9 12l5 6h7M18 3l3 3-3 3M18 15l3 3-3 3",
  consumers: "M4 5h16v14H4zM8 10l3 2-3 2M13 15h3",
  rerun: "M4 12a8 8 0 1 0 2.5-5.8M4 4v4h4M10.5 9.5l4 2.5-4 2.5z",
  audit: "M6 3h12v18H6zM9 8h6M9 12h6M9 16h3",
  stores: "M5 6a7 3 0 0 0 14 0a7 3 0 0 0-14 0v12a7 3 0 0 0 14 0V6M5 12a7 3 0 0 0 14 0",
  ok: `${RING}M8 12.5l3 3 5-6`,
  error: `${RING}M12 8v5M12 16v.1`,
  waiting: `${RING}M12 7v5l3 2`,
  none: `${RING}M8.5 12h7`,
  resend: "M20 12a8 8 0 1 1-2.5-5.800M20 4v4h-4",
  edit: "M4 20l1-4L16 5l3 3L8 19zM14 7l3 3",
  discard: "M4 7h16M9 7V4h6v3M6 7l1 13h10l1-13",
  pause: "M9 5v14M15 5v14",
  play: "M7 5l12 7-12 7z",
  search: "M11 4a7 7 0 1 0 0 14a7 7 0 0 0 0-14M16 16l5 5",
  close: "M6 6l12 12M18 6L6 18",
  next: "M9 6l6 6-6 6",
  back: "M15 6l-6 6 6 6",
  copy: "M9 9h11v11H9zM5 15H4V4h11v1",
  hidden: "M6 11h12v9H6zM8.5 11V8a3.5 3.5 0 0 1 7 0v3",
  theme: "M20 14A8 8 0 0 1 10 4a8 8 0 1 0 10 10",
  leave: "M10 4H5v16h5M10 12h11M17 8l4 4-4 4",
  add: "M12 5v14M5 12h14",
};

/** @typedef {keyof typeof PATHS} IconName */

/** @param {IconName} name */
export function icon(name) {
  return h(
    "svg.icon",
    { viewBox: "0 0 24 24", "aria-hidden": "true" },
    h("path", { d: PATHS[name] }),
  );
}

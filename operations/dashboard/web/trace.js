// A handler's stack trace, as text.

import { h } from "./dom.js";

/** Lines in a runtime or a dependency. They are dimmed, so that the application's stand out. */
const LIBRARY =
  /site-packages|\/lib\/python|commitsend|node_modules|node:|at java\.|\/pkg\/mod\/|\/rustc\/|\.cargo\//;

/** @param {string} trace */
export const traceView = (trace) =>
  h(
    "pre.trace",
    { tabindex: 0, role: "group", "aria-label": "Stack trace" },
    trace.split(/^/m).map((line) => h(LIBRARY.test(line) ? "span.muted" : "span", line)),
  );

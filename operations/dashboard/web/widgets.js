// The elements that views are made of.

import { reason } from "./api.js";
import { h, render } from "./dom.js";
import { figure, label, prose } from "./format.js";
import { icon } from "./icons.js";
import { environment, session, store, storeName } from "./session.js";

/** @import { Attributes, Child } from "./dom.js" */
/** @typedef {"ok" | "warning" | "error" | "waiting" | "none"} Tone */

/**
 * @param {string} title
 * @param {Child} subtitle
 * @param {...Child} actions
 */
export function heading(title, subtitle, ...actions) {
  document.title = [title, storeName, session.environment, "Outbox"].filter(Boolean).join(" · ");
  return h(
    "header.heading",
    h("div", h("h1", title), h("p.muted", subtitle)),
    h("div.actions", ...actions),
  );
}

/**
 * @param {string} title
 * @param {Child} aside
 * @param {...Child} body
 */
export const card = (title, aside, ...body) =>
  h(
    "section.card",
    { "data-key": title, "aria-label": title },
    h("header", h("h2", title), h("div.actions", aside)),
    ...body,
  );

/**
 * @param {Tone} tone
 * @param {...Child} text
 */
export const badge = (tone, ...text) => h(`span.badge.${tone}`, ...text);

/** @param {Api.Health} health */
export const healthBadge = ({ state, severity }) =>
  badge(
    severity === "ok" && state !== "running" ? "none" : severity,
    state === "failures" ? "Needs repair" : label(state),
  );

/**
 * @param {Tone} tone
 * @param {string | Node} text
 * @param {...Child} actions
 */
export const notice = (tone, text, ...actions) =>
  h(
    `div.notice.${tone}`,
    { role: tone === "error" ? "alert" : null },
    icon(tone),
    h("div.grow", typeof text === "string" ? prose(text) : text),
    ...actions,
  );

/** @param {Api.UnreadInbox[]} inboxes */
export const unreadInboxes = (inboxes) =>
  inboxes.map(({ inbox, error }) =>
    notice("warning", `The consumers in ${inbox} are not included. ${error}`),
  );

/**
 * @param {import("./icons.js").IconName} name
 * @param {string} title
 * @param {...Child} text
 */
export const empty = (name, title, ...text) =>
  h("div.empty", icon(name), h("strong", title), h("p.muted", ...text));

/** @param {import("./page.js").Page} page */
export const loading = (page) =>
  page.problems().length ? null : h("div.skeleton", { role: "status", "aria-label": "Loading" });

/**
 * @param {string} text
 * @param {import("./icons.js").IconName | null} name
 * @param {Attributes} attributes
 */
export const button = (text, name, attributes, style = "plain") =>
  h(`button.button.${style}`, { type: "button", ...attributes }, name && icon(name), text);

/**
 * @param {string} text
 * @param {import("./icons.js").IconName} name
 * @param {() => unknown} onclick
 */
export const iconButton = (text, name, onclick) =>
  h("button.icon-button", { type: "button", "aria-label": text, title: text, onclick }, icon(name));

/**
 * Browsers have a clipboard API only on HTTPS and on loopback.
 * @param {string} title
 * @param {string} text
 */
export const copy = (title, text) =>
  isSecureContext && iconButton(title, "copy", () => navigator.clipboard.writeText(text));

/**
 * @param {string} text
 * @param {Node} control
 */
export const field = (text, control) => h("label.field", h("span", text), control);

/**
 * @param {string} text
 * @param {Attributes} attributes
 */
export const checkbox = (text, attributes) =>
  h("label.check", h("input", { type: "checkbox", ...attributes }), text);

/**
 * A value that is not among the options is added, so that the control shows what the URL says.
 * @param {Attributes} attributes
 * @param {string[][]} options value and text of each
 * @param {string | null} value
 */
export function select(attributes, options, value) {
  const all =
    value && !options.some(([known]) => known === value) ? [...options, [value]] : options;
  const option = (/** @type {string[]} */ [known, text]) =>
    h("option", { value: known, selected: known === value, "data-key": known }, text ?? known);
  return h("select", attributes, all.map(option));
}

/**
 * A table that becomes a list of labelled values on a phone. `#` before a column's name aligns it
 * to the right, and `_` hides the name.
 * @param {string[]} columns
 * @param {Child[][]} rows
 */
export function table(columns, rows) {
  const style = (column = "") =>
    column.startsWith("#") ? ".num" : column.startsWith("_") ? ".bare" : "";
  const name = (column = "") => column.replace(/^[#_]/, "");
  const cell = (/** @type {Child} */ content, /** @type {number} */ at) =>
    h(`td${style(columns[at])}`, { "data-label": name(columns[at]) }, content);
  const head = columns.map((column) =>
    h(`th${style(column)}`, { scope: "col" }, h("span", name(column))),
  );
  return h(
    "table",
    h("thead", h("tr", head)),
    h(
      "tbody",
      rows.map((row) => h("tr", row.map(cell))),
    ),
  );
}

/**
 * A count that is grey at zero, and otherwise links to its messages.
 * @param {number} value
 * @param {string} url
 */
export const tally = (value, url, tone = "plain", isEstimate = false) =>
  h(
    value ? `a.tally.${tone}` : "span.muted",
    value ? { href: url } : {},
    figure(value, isEstimate),
  );

/** @param {[string, Child][]} pairs */
export const facts = (pairs) =>
  h(
    "dl.facts",
    pairs
      .filter(([, value]) => value != null)
      .map(([name, value]) => h("div", h("dt", name), h("dd", value))),
  );

/**
 * Opens a modal dialog. The browser keeps the focus in it, and closes it with Escape.
 * @param {() => void} [onClose]
 */
export function dialog(onClose) {
  const element = /** @type {HTMLDialogElement} */ (
    h("dialog", { "aria-labelledby": "dialog-title" })
  );
  element.onclose = () => {
    element.remove();
    onClose?.();
  };
  document.body.append(element);
  const close = () => element.close();
  return {
    element,
    close,
    /**
     * @param {string} title
     * @param {...Child} body
     */
    show(title, ...body) {
      if (!element.isConnected) return;
      render(
        element,
        h(
          "header",
          h("h2.grow", { id: "dialog-title" }, title),
          environment(),
          iconButton("Close", "close", close),
        ),
        storeName && h("p.actions", "In store", store()),
        ...body,
      );
      if (!element.open) element.showModal();
      if (!element.contains(document.activeElement)) {
        /** @type {HTMLElement | null} */ (element.querySelector("[autofocus], button"))?.focus();
      }
    },
  };
}

/**
 * Asks before `act` runs. The dialog shows an error of `act`, and closes when it has succeeded.
 * @param {string} title
 * @param {string} text
 * @param {string} verb
 * @param {() => Promise<unknown>} act
 */
export function confirm(title, text, verb, act) {
  const box = dialog();
  const onclick = () => act().then(box.close, (error) => show(reason(error)));
  const show = (problem = "") => {
    const buttons = [
      button("Cancel", null, { onclick: box.close }),
      button(verb, null, { onclick, autofocus: true }, "primary"),
    ];
    box.show(title, problem && notice("error", problem), h("p", text), h("footer", buttons));
  };
  show();
}

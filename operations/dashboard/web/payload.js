// Shows a payload. JSON is read token by token, because `JSON.parse` would round large numbers.

import { h } from "./dom.js";
import { count } from "./format.js";
import { empty } from "./widgets.js";

const TOKENS = /"[^"\\]*(?:\\.[^"\\]*)*"|[{}[\]]|[^\s"{}[\],:]+/g;
/** Entries of one object or array that are shown as a tree. The raw text has all. */
const ENTRIES_MAX = 500;

/** @typedef {{name?: string, token: string, children?: JsonNode[]}} JsonNode */

/**
 * @param {string} text valid JSON
 * @returns {JsonNode}
 */
export function parse(text) {
  /** @type {JsonNode[]} */
  const open = [{ token: "[", children: [] }];
  let name;
  for (const [token] of text.matchAll(TOKENS)) {
    const parent = open.at(-1);
    if (token === "}" || token === "]") open.pop();
    else if (parent?.token === "{" && name === undefined) name = String(JSON.parse(token));
    else {
      const node = { name, token, children: token === "{" || token === "[" ? [] : undefined };
      parent?.children?.push(node);
      if (node.children) open.push(node);
      name = undefined;
    }
  }
  return open[0]?.children?.[0] ?? { token: "null" };
}

/**
 * Returns the JSON text of each value without children, by its JSON Pointer.
 * @param {JsonNode} node
 * @param {string} path
 * @returns {[string, string][]}
 */
export function leaves({ token, children }, path, depth = 0) {
  if (!children?.length || depth > 32)
    return [[path, children ? (token === "{" ? "{}" : "[]") : token]];
  const segment = (/** @type {string} */ name) => name.replaceAll("~", "~0").replaceAll("/", "~1");
  return children.flatMap((child, at) =>
    leaves(child, `${path}/${segment(child.name ?? String(at))}`, depth + 1),
  );
}

/**
 * @param {JsonNode} node
 * @returns {HTMLElement}
 */
function tree({ name, token, children }, depth = 0) {
  const key = name !== undefined && [h("span.name", name), ": "];
  const end = token === "{" ? "}" : "]";
  if (!children?.length) {
    const kind = token === '"[hidden]"' ? "masked" : token.startsWith('"') ? "string" : "literal";
    return h("div.leaf", key, children ? token + end : h(`span.${kind}`, token));
  }
  const size = count(children.length, token === "{" ? "field" : "item");
  const element = h("details", h("summary", key, token, h("span.folded", ` ${size} ${end}`)));
  // Deeper levels are built when they are opened.
  const fill = () => {
    if (element.childElementCount > 1) return;
    const more = children.length > ENTRIES_MAX && h("div.muted", "… the raw text has the rest");
    const entries = children
      .slice(0, ENTRIES_MAX)
      .map((child) => tree(child, depth + (children.length > 50 ? 3 : 1)));
    element.append(h("div.entries", entries, more), h("div.leaf", end));
  };
  element.addEventListener("toggle", fill);
  if (depth < 3) fill();
  element.toggleAttribute("open", depth < 3);
  return element;
}

/** @type {Map<string, HTMLElement>} The views on the screen, so that a refresh keeps their folding. */
const shown = new Map();
let created = 0;

/**
 * @param {Api.Payload} payload
 * @param {string} name tells several views of one text apart
 */
export function payloadView({ format, text }, name) {
  if (format === "hidden")
    return empty("hidden", "Hidden", "A rule in ui.hidden_payloads hides this payload.");
  if (!text) return empty("none", "Empty", "This payload has no bytes.");
  for (const [key, view] of shown) if (!view.isConnected) shown.delete(key);
  const existing = shown.get(name + text);
  if (existing) return existing;
  const raw = h("pre", format === "hex" ? text.replace(/(..)/g, "$1 ") : text);
  const body =
    format === "json" ? [tree(parse(text)), h("details.raw", h("summary", "Raw text"), raw)] : raw;
  const view = h(
    "div.payload",
    { tabindex: 0, role: "group", "aria-label": name, "data-key": ++created },
    body,
  );
  shown.set(name + text, view);
  return view;
}

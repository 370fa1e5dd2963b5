// Builds and updates DOM nodes. Strings always become text nodes, so data can never become markup.

/** @typedef {Node | string | number | false | null | undefined} Leaf */
/** @typedef {Leaf | ReadonlyArray<Leaf | ReadonlyArray<Leaf | ReadonlyArray<Leaf>>>} Child */
/** @typedef {Record<string, string | number | boolean | null | undefined | ((event: any) => unknown)>} Attributes */

const SVG = new Set(["svg", "g", "path", "line", "circle", "rect", "text"]);
const HANDLERS = [
  "onclick",
  "onchange",
  "onsubmit",
  "onkeydown",
  "onpointermove",
  "onpointerleave",
  "onblur",
];

/**
 * Creates an element. The tag may have classes, as in `div.card.wide`.
 * @param {string} tag
 * @param {Attributes | Child} [first] attributes, or the first child
 * @param {...Child} children
 */
export function h(tag, first, ...children) {
  const [name = "div", ...classes] = tag.split(".");
  const element = /** @type {HTMLElement} */ (
    SVG.has(name)
      ? document.createElementNS("http://www.w3.org/2000/svg", name)
      : document.createElement(name)
  );
  if (classes.length) element.setAttribute("class", classes.join(" "));
  if (first?.constructor !== Object) children.unshift(/** @type {Child} */ (first));
  else {
    for (const [key, value] of Object.entries(first)) {
      if (typeof value === "function") Reflect.set(element, key, value);
      else if (value === true) element.setAttribute(key, "");
      else if (value !== false && value != null) element.setAttribute(key, String(value));
    }
  }
  element.append(...nodes(children));
  return element;
}

/** @param {Child[]} children */
function nodes(children) {
  const present = children
    .flat(3)
    .filter((child) => child !== false && child != null && child !== "");
  return present.map((child) => (child instanceof Node ? child : new Text(String(child))));
}

/**
 * Makes `parent` show `children`. It keeps the existing nodes where it can, so that a refresh does
 * not disturb the focus, a selection, typed text or an opened `<details>`.
 * @param {Element} parent
 * @param {...Child} children
 */
export function render(parent, ...children) {
  const wanted = nodes(children);
  const keyOf = (/** @type {Node} */ node) =>
    node instanceof Element
      ? `${node.tagName} ${node.getAttribute("data-key") ?? node.classList[0]}`
      : "text";
  const keys = wanted.map(keyOf);
  wanted.forEach((node, index) => {
    let old = parent.childNodes[index];
    while (old && !keys.includes(keyOf(old), index)) {
      old.remove();
      old = parent.childNodes[index];
    }
    if (old === node) return;
    if (!old || keyOf(old) !== keys[index]) parent.insertBefore(node, old ?? null);
    else if (old instanceof Element && node instanceof Element) update(old, node);
    else if (old.nodeValue !== node.nodeValue) old.nodeValue = node.nodeValue;
  });
  while (parent.childNodes.length > wanted.length) parent.lastChild?.remove();
}

/**
 * @param {Element} old
 * @param {Element} wanted
 */
function update(old, wanted) {
  for (const name of new Set([...old.getAttributeNames(), ...wanted.getAttributeNames()])) {
    const value = wanted.getAttribute(name);
    if (name === "open" || value === old.getAttribute(name)) continue;
    if (value === null) old.removeAttribute(name);
    else old.setAttribute(name, value);
  }
  for (const name of HANDLERS) Reflect.set(old, name, Reflect.get(wanted, name));
  if (wanted.hasAttribute("data-controlled"))
    Reflect.set(old, "checked", wanted.hasAttribute("checked"));
  if (!wanted.hasAttribute("data-static")) render(old, ...wanted.childNodes);
}

/**
 * Returns a submit handler that passes on the form's fields.
 * @param {(fields: URLSearchParams, form: HTMLFormElement) => unknown} handle
 */
export function submit(handle) {
  return (/** @type {SubmitEvent} */ event) => {
    event.preventDefault();
    const form = /** @type {HTMLFormElement} */ (event.currentTarget);
    const fields = [...new FormData(form)].map(([name, value]) => [name, String(value)]);
    handle(new URLSearchParams(fields), form);
  };
}

// The check boxes that select rows of a list for a repair.

import { h } from "./dom.js";
import { canAct } from "./session.js";

/** @template T */
export class Ticks {
  /** @type {Set<unknown>} */
  #ticked = new Set();

  /**
   * @param {import("./page.js").Page} page
   * @param {(row: T) => unknown} idOf
   */
  constructor(page, idOf) {
    this.page = page;
    this.idOf = idOf;
  }

  /**
   * Returns the ticked ones of `rows`. A row that has left the screen is never included.
   * @param {T[]} rows
   */
  among(rows) {
    return rows.filter((row) => this.#ticked.has(this.idOf(row)));
  }

  /**
   * Returns a check box for all of `rows`, if the user can act on them.
   * @param {T[]} rows
   * @param {string} name
   */
  box(rows, name, isNameShown = false) {
    const checked = this.among(rows).length === rows.length;
    const onchange = () => {
      for (const id of rows.map(this.idOf)) this.#ticked[checked ? "delete" : "add"](id);
      this.page.redraw();
    };
    const attributes = { type: "checkbox", checked, onchange, "data-controlled": true };
    return (
      canAct() &&
      rows.length > 0 &&
      h("label.check", h("input", { ...attributes, "aria-label": name }), isNameShown && name)
    );
  }
}

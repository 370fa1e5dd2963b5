// The dialogs that run applied messages again.

import { reason } from "./api.js";
import { confirmation, planOrFail } from "./confirmation.js";
import { h, submit } from "./dom.js";
import { consumerPath } from "./lifecycle.js";
import { button, field, notice } from "./widgets.js";

/**
 * @param {string} consumer
 * @param {string} id
 */
export const rerunOne = (consumer, id) =>
  planOrFail("Rerun", `${consumerPath(consumer)}/rerun`, { messages: [id] });

/**
 * @param {string} consumer
 * @param {string[]} types suggestions
 */
export function rerunForm(consumer, types) {
  const flow = confirmation("Rerun");
  const onsubmit = submit((fields) => {
    const request = Object.fromEntries([...fields].filter(([, value]) => value));
    flow.plan(`${consumerPath(consumer)}/rerun`, request).catch((error) => show(reason(error)));
  });
  /** @type {(name: string, placeholder: string, more?: import("./dom.js").Attributes) => HTMLElement} */
  const input = (name, placeholder, more) =>
    h("input", { name, placeholder, autocomplete: "off", spellcheck: "false", ...more });
  const form = h(
    "form.stack",
    { onsubmit },
    h("p", `Choose the messages that ${consumer} has applied wrongly.`),
    h(
      "div.pairs",
      field("Enqueued since", input("since", "2h, or a time", { required: true, autofocus: true })),
      field("Until", input("until", "Now")),
      field("Event type", input("type", "Any", { list: "types" })),
      field("Key", input("key", "Any")),
    ),
    h(
      "datalist",
      { id: "types" },
      types.map((value) => h("option", { value })),
    ),
    h(
      "footer",
      button("Cancel", null, { onclick: flow.close }),
      button("Preview", null, { type: "submit" }, "primary"),
    ),
  );
  const show = (problem = "") => flow.show("Rerun", problem && notice("error", problem), form);
  flow.onBack(show);
  show();
}

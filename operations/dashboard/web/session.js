// The current user, and the login form.

import { call, reason } from "./api.js";
import { h, render, submit } from "./dom.js";
import { icon } from "./icons.js";
import { button, field, notice } from "./widgets.js";

/** @type {Api.Identity} */
export const session = { password_login: false };

/** With several stores: the path of their list and, on a store's own pages, its name. */
export const { list: listPath, store: storeName } = document.querySelector("base")?.dataset ?? {};

export const canAct = () => session.role === "operator";

/** Tells a viewer why there are no buttons. */
export function readOnlyHint() {
  const why =
    session.method === "none" ? "Start it with `--allow-actions`" : "Log in as an operator";
  return !canAct() && notice("none", `The dashboard is read-only. ${why} to make changes here.`);
}

/** Names the environment, so that nobody acts on the wrong one. */
export const environment = () =>
  session.environment && h("strong.environment", session.environment);

/** Names the store, for the same reason. */
export const store = () =>
  storeName && h("strong.store", { title: "The store" }, icon("stores"), h("span", storeName));

export const brand = () =>
  h("a.brand", { href: listPath ?? "." }, h("img", { src: "assets/icon.svg", alt: "" }), "Outbox");

/**
 * Shows the login form. The URL stays, so the user returns to the same view.
 * @param {() => void} done
 */
export function showLogin(done, problem = "") {
  document.title = "Log in · Outbox";
  const onsubmit = submit((fields) =>
    call("POST", "session", Object.fromEntries(fields)).then(done, (error) =>
      showLogin(done, reason(error)),
    ),
  );
  const form = h(
    "form.stack",
    { onsubmit },
    field(
      "User name",
      h("input", {
        name: "user",
        required: true,
        autocomplete: "username",
        autocapitalize: "none",
        autofocus: true,
      }),
    ),
    field(
      "Password",
      h("input", {
        name: "password",
        type: "password",
        required: true,
        autocomplete: "current-password",
      }),
    ),
    button("Log in", null, { type: "submit" }, "primary"),
  );
  const proxy = notice(
    "warning",
    "This dashboard gets its users from a reverse proxy. Open it through that proxy.",
  );
  const box = h(
    "div.card.stack",
    h("h1", "Log in"),
    problem && notice("error", problem),
    session.password_login ? form : proxy,
  );
  render(document.body, h("main.login", brand(), box));
}

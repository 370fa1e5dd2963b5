// The dialog that previews a job. The server plans first, so it states the number and the effects.

import { call, get, pause, reason } from "./api.js";
import { h } from "./dom.js";
import { count } from "./format.js";
import { progress } from "./jobs.js";
import { refresh } from "./page.js";
import { difference } from "./patch.js";
import { button, dialog, notice } from "./widgets.js";

/**
 * Plans a job that needs no further input.
 * @param {string} verb
 * @param {string} path
 * @param {unknown} [request]
 */
export function planOrFail(verb, path, request) {
  const flow = confirmation(verb);
  flow.plan(path, request).catch(flow.fail);
}

/** @param {Api.Job} job */
function consequence({ kind, messages, target: { destination, consumer, retrying } }) {
  const them = messages === 1 ? "it" : "them";
  if (kind === "rerun")
    return `Consumer ${consumer} runs its handler for ${them} again. What it did the first time is not undone. Other consumers are not affected.`;
  if (kind === "discard") {
    return consumer
      ? `This deletes ${them} permanently. Consumer ${consumer} will not apply ${them}.`
      : `The relay will not deliver ${them} to ${destination}. Later messages with the same key continue.`;
  }
  if (retrying && consumer) return `Consumer ${consumer} runs ${them} now.`;
  if (retrying && kind === "resend") {
    return messages
      ? `The relay ends the backoff, tries ${them} at ${destination} now, and restarts the count of attempts.`
      : `The relay ends the backoff, and tries the messages that wait for ${destination} now.`;
  }
  if (consumer && !destination) {
    return `This moves ${them} into the queue of consumer ${consumer}, in one transaction each.`;
  }
  if (consumer) {
    return `This republishes ${them} through ${destination}, for consumer ${consumer}. The inboxes of other consumers drop duplicates.`;
  }
  const edit =
    kind === "edit" ? " What was committed, and what other destinations get, does not change." : "";
  return `The relay sends ${them} to ${destination} again.${edit}`;
}

/** @param {Api.Job} job */
const orderWarnings = ({ kind, reordered, behind }) => [
  reordered > 0 &&
    notice(
      "warning",
      `This can change the order: ${count(reordered)} may arrive after later messages of the same key.`,
    ),
  kind === "discard" &&
    behind > 0 &&
    notice(
      "warning",
      `${count(behind, "blocked message")} will then run without the earlier ones of the same key.`,
    ),
];

/**
 * A dialog that can plan a job and ask for its confirmation. Closing it cancels the plan.
 * @param {string} verb
 */
export function confirmation(verb) {
  /** @type {Api.Job | undefined} */
  let unconfirmed;
  /** @type {(() => void) | undefined} */
  let back;
  const abandon = () => {
    // An unconfirmed plan also expires by itself.
    if (unconfirmed && !unconfirmed.finished_at)
      call("POST", `jobs/${unconfirmed.id}/cancel`).catch(() => {});
    unconfirmed = undefined;
  };
  const box = dialog(abandon);
  /** @param {unknown} error */
  const fail = (error) => {
    box.show(
      verb,
      notice("error", reason(error)),
      h("footer", button("OK", null, { onclick: box.close })),
    );
    refresh();
  };

  const started = () => {
    unconfirmed = undefined;
    box.close();
    refresh();
    scrollTo(0, 0);
  };

  /** @param {Api.Job} job */
  const ask = (job) => {
    const action = job.messages ? `${verb.replace(" now", "")} ${count(job.messages)}` : verb;
    const onclick = async () => {
      if (!unconfirmed) return;
      unconfirmed = undefined;
      await call("POST", `jobs/${job.id}/confirm`).then(started, fail);
    };
    const leave = back
      ? button("Back", null, { onclick: () => (abandon(), back?.()) })
      : button("Cancel", null, { onclick: box.close });
    const style = ["discard", "rerun"].includes(job.kind) ? "danger" : "primary";
    box.show(
      `${action}?`,
      h("p", consequence(job)),
      verb === "Resend" &&
        h("p.muted", "A consumer skips what it has already applied. Rerun runs its handler again."),
      orderWarnings(job),
      job.change &&
        h("div.change", h("h3", "The first message changes like this"), difference(job.change)),
      h("footer", leave, button(action, null, { onclick, autofocus: style === "primary" }, style)),
    );
  };

  return {
    show: box.show,
    close: box.close,
    fail,
    onBack: (/** @type {() => void} */ show) => (back = show),
    /**
     * @param {string} path
     * @param {unknown} [request]
     */
    async plan(path, request) {
      /** @type {Api.Job} */
      let job = (unconfirmed = await call("POST", path, request));
      while (job.state === "planning" && box.element.isConnected) {
        box.show("Counting the messages…", progress(job));
        await pause(150);
        job = unconfirmed = await get(`jobs/${job.id}`);
      }
      if (job.started_at) return started();
      if (!box.element.isConnected) return abandon();
      if (job.state !== "awaiting_confirmation")
        throw new Error(job.error ?? "The plan was cancelled.");
      ask(job);
    },
  };
}

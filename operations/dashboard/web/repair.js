// The dialogs that retry, resend, edit and discard. The server plans first, so each states its number.

import { call, get, pause, reason } from "./api.js";
import { h, submit } from "./dom.js";
import { count } from "./format.js";
import { progress } from "./jobs.js";
import { refresh } from "./page.js";
import { difference, patchEditor } from "./patch.js";
import { canAct } from "./session.js";
import { button, checkbox, dialog, field, notice, select } from "./widgets.js";

/** @typedef {Exclude<Api.RepairAction, "retry">} Action What can be done with some messages. */

/**
 * @typedef {object} Subject
 * @property {Partial<Api.RepairRequest>} target
 * @property {string} topic
 * @property {boolean} isLetter
 * @property {boolean} [isRetrying]
 * @property {number} messages as last counted
 * @property {string} error
 * @property {() => Promise<Api.Content>} example
 */

/**
 * @param {Subject} subject
 * @param {Action[]} actions
 */
export function repairButtons(subject, actions = ["resend", "edit", "discard"]) {
  const one = (/** @type {Action} */ action) =>
    button(verbOf(action, subject.isRetrying), action, { onclick: () => repair(action, subject) });
  return canAct() && h("div.actions", actions.map(one));
}

/** @param {string} action */
function verbOf(action, isRetrying = false) {
  if (action === "discard") return "Discard";
  return action === "edit" ? "Edit and resend" : isRetrying ? "Retry now" : "Resend";
}

/** @param {string} destination */
export function retryAll(destination) {
  const flow = confirmation();
  flow
    .plan("repairs", { action: "retry", destination })
    .catch((error) => flow.fail("Retry now", error));
}

/**
 * Returns "Retry now" for a destination that may be backing off.
 * @param {Api.Destination} destination
 */
export function retryButton({ name, paused, retrying, pending, health }) {
  const waits = retrying > 0 || (pending > 0 && health.severity !== "ok");
  return (
    canAct() && !paused && waits && button("Retry now", "resend", { onclick: () => retryAll(name) })
  );
}

/**
 * Returns what `destination` would be sent of a message, or the record of a consumer's letter.
 * @param {{id?: string | null, seq?: number | null, letter?: string | null}} message
 * @param {string | null} [destination]
 * @returns {Promise<Api.Content>}
 */
export async function contentOf({ id, seq, letter }, destination) {
  if (letter) return get(`letters/${letter}`);
  /** @type {Api.Message} */
  const message = await get(`messages/${id}`, { seq });
  return message.deliveries.find((one) => one.destination === destination)?.edit ?? message;
}

/** @param {Api.Failure} failure */
export function failureSubject({
  id,
  topic,
  consumer,
  destination,
  messages,
  retrying,
  example: error,
}) {
  const example = async () => {
    /** @type {Api.FailurePage} */
    let page = await get(`failures/${id}`, { limit: 1 });
    while (!page.messages.length && page.next)
      page = await get(`failures/${id}`, { limit: 1, after: page.next });
    const [first] = page.messages;
    if (!first) throw new Error("These messages no longer need a repair.");
    return contentOf(first, destination);
  };
  return {
    target: { failure: id },
    topic,
    isLetter: !!consumer,
    isRetrying: retrying,
    messages,
    error,
    example,
  };
}

/**
 * Returns the destinations that could be the source of a consumer's records of `topic`.
 * @param {string} topic
 */
async function sources(topic) {
  const { destinations } = /** @type {Api.Overview} */ (await get("overview"));
  const covers = (/** @type {string} */ pattern) =>
    new RegExp(`^${pattern.replaceAll(".", "\\.").replaceAll("*", ".*")}$`).test(topic);
  const brokers = destinations.filter(({ broker }) => !broker.startsWith("inbox:"));
  const covering = brokers.filter(({ topics }) => topics.some(covers));
  return (covering.length ? covering : brokers).map(({ name }) => [name]);
}

/**
 * @param {Action} action
 * @param {Subject} subject
 */
async function repair(action, subject) {
  const flow = confirmation();
  const title = verbOf(action, subject.isRetrying);
  try {
    const { filter, seqs } = subject.target;
    // Nothing is known to be wrong with a message that only waits, unless the user has ticked it.
    const target =
      filter && !seqs && action !== "resend"
        ? { ...subject.target, filter: { ...filter, rejected_only: true } }
        : subject.target;
    if (action === "discard" || (action === "resend" && subject.isRetrying))
      return await flow.plan("repairs", { action, ...target });
    const editor = action === "edit" && patchEditor(await subject.example(), subject.error);
    const brokers = subject.isLetter ? await sources(subject.topic) : [];
    const [isMany, isPaced] = [subject.messages > 1, action === "resend" && !subject.isLetter];
    const plan = (fields = new URLSearchParams()) =>
      flow.plan("repairs", {
        action,
        destination: fields.get("destination") ?? brokers[0]?.[0],
        ...target,
        patch: editor ? editor.read(fields) : undefined,
        try_first: !isMany || fields.has("try_first"),
        rate: Number(fields.get("rate")) || undefined,
      });
    if (!editor && !isMany && brokers.length < 2) return await plan();
    const onsubmit = submit(async (fields) => {
      try {
        await plan(fields);
      } catch (error) {
        show(reason(error));
      }
    });
    const form = h(
      "form.stack",
      { onsubmit },
      subject.error && h("p.error-text", subject.error),
      editor && editor.element,
      brokers.length > 1 &&
        field(
          "Destination whose broker the consumer reads",
          select({ name: "destination" }, brokers, null),
        ),
      isMany &&
        checkbox("Try one first, and send the others only if it succeeds", {
          name: "try_first",
          checked: true,
        }),
      isMany &&
        isPaced &&
        field(
          "Messages per second",
          h("input", { name: "rate", type: "number", min: 1, placeholder: "No limit" }),
        ),
      h(
        "footer",
        button("Cancel", null, { onclick: flow.close }),
        button("Preview", null, { type: "submit" }, "primary"),
      ),
    );
    const show = (problem = "") => flow.show(title, problem && notice("error", problem), form);
    flow.onBack(show);
    show();
  } catch (error) {
    flow.fail(title, error);
  }
}

/** @param {string} reconciliation */
export function resendMissing(reconciliation, undecided = false) {
  const flow = confirmation();
  flow
    .plan(`reconciliations/${reconciliation}/resend${undecided ? "?undecided=true" : ""}`)
    .catch((error) => flow.fail("Resend", error));
}

/** @param {Api.Job} job */
function consequence({ kind, messages, target: { destination, consumer, retrying } }) {
  const them = messages === 1 ? "it" : "them";
  if (kind === "discard") {
    return consumer
      ? `This deletes ${them} permanently. Consumer ${consumer} will not apply ${them}.`
      : `The relay will not deliver ${them} to ${destination}. Later messages with the same key continue.`;
  }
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

/** A dialog that can plan a job and ask for its confirmation. Closing it cancels the plan. */
function confirmation() {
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
  /**
   * @param {string} title
   * @param {unknown} error
   */
  const fail = (title, error) => {
    box.show(
      title,
      notice("error", reason(error)),
      h("footer", button("OK", null, { onclick: box.close })),
    );
    refresh();
  };

  /** @param {Api.Job} job */
  const ask = (job) => {
    const verb = verbOf(job.kind, job.target.retrying);
    const action = job.messages ? `${verb.replace(" now", "")} ${count(job.messages)}` : verb;
    const onclick = async () => {
      if (!unconfirmed) return;
      unconfirmed = undefined;
      await call("POST", `jobs/${job.id}/confirm`).then(box.close, (error) => fail(verb, error));
      refresh();
      scrollTo(0, 0);
    };
    const leave = back
      ? button("Back", null, { onclick: () => (abandon(), back?.()) })
      : button("Cancel", null, { onclick: box.close });
    const style = job.kind === "discard" ? "danger" : "primary";
    box.show(
      `${action}?`,
      h("p", consequence(job)),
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
      if (!box.element.isConnected) return abandon();
      if (job.state !== "awaiting_confirmation")
        throw new Error(job.error ?? "The plan was cancelled.");
      ask(job);
    },
  };
}

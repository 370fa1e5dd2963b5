// The buttons and forms that retry, edit and discard.

import { get, reason } from "./api.js";
import { confirmation, planOrFail } from "./confirmation.js";
import { h, submit } from "./dom.js";
import { patchEditor } from "./patch.js";
import { canAct } from "./session.js";
import { button, checkbox, field, notice, select } from "./widgets.js";

/** @typedef {Exclude<Api.RepairAction, "retry">} Action What can be done with some messages. */

/**
 * @typedef {object} Subject
 * @property {Partial<Api.RepairRequest>} target
 * @property {string} topic
 * @property {string | null} [consumer]
 * @property {boolean} [isRetrying] or in any other state that is not final
 * @property {boolean} [isDone]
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
    button(verbOf(action, subject), action, { onclick: () => repair(action, subject) });
  const possible = actions.filter((action) => action !== "edit" || !isQueued(subject));
  return canAct() && possible.length > 0 && h("div.actions", possible.map(one));
}

/** @param {Subject} subject */
const isQueued = ({ consumer, isRetrying }) => !!consumer && !!isRetrying;

/**
 * @param {Action} action
 * @param {Subject} subject
 */
function verbOf(action, { isRetrying, isDone }) {
  if (action === "discard") return "Discard";
  if (action === "edit") return isDone ? "Edit and resend" : "Edit and retry";
  return isDone ? "Resend" : isRetrying ? "Retry now" : "Retry";
}

/**
 * Returns the button that ends every backoff at `place`, if it may have one.
 * @param {import("./lifecycle.js").Place} place
 */
export function retryButton({ consumers, destinations }, text = "Retry all now") {
  const consumer = consumers.find((c) => c.retrying + c.postponed > 0)?.name;
  const destination = destinations.find(
    (d) => !d.paused && (d.retrying > 0 || (d.pending > 0 && d.health.severity !== "ok")),
  )?.name;
  const request = { action: "retry", ...(consumer ? { consumer } : { destination }) };
  const onclick = () => planOrFail("Retry now", "repairs", request);
  return canAct() && !!(consumer ?? destination) && button(text, "resend", { onclick });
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
    consumer,
    isRetrying: retrying,
    messages,
    error,
    example,
  };
}

/**
 * Returns the destinations that could be the source of a consumer's records of `topic`.
 * @param {Subject} subject
 */
async function sources({ consumer, topic }) {
  const { destinations } = /** @type {Api.Overview} */ (await get("overview"));
  if (destinations.some((d) => d.consumer === consumer)) return [];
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
  const title = verbOf(action, subject);
  const flow = confirmation(title);
  try {
    const { filter, seqs } = subject.target;
    // Nothing is known to be wrong with a message that only waits, unless the user has ticked it.
    const target =
      filter && !seqs && action !== "resend"
        ? { ...subject.target, filter: { ...filter, rejected_only: true } }
        : subject.target;
    // Ending a handler's backoff only brings forward what would happen anyway.
    const confirmed = action === "resend" && isQueued(subject) && !!target.failure;
    if (action === "discard" || (action === "resend" && subject.isRetrying))
      return await flow.plan("repairs", { action, confirmed, ...target });
    const editor = action === "edit" && patchEditor(await subject.example(), subject.error);
    const brokers = subject.consumer ? await sources(subject) : [];
    const [isMany, isPaced] = [subject.messages > 1, action === "resend" && !subject.consumer];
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
    flow.fail(error);
  }
}

/** @param {string} reconciliation */
export function resendMissing(reconciliation, undecided = false) {
  planOrFail(
    "Resend",
    `reconciliations/${reconciliation}/resend${undecided ? "?undecided=true" : ""}`,
  );
}

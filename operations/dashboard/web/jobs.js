// Shows running and recent repairs above every view. They run on the server, so they survive a reload.

import { call, get, href } from "./api.js";
import { h } from "./dom.js";
import { count, number } from "./format.js";
import { refresh } from "./page.js";
import { canAct } from "./session.js";
import { button, iconButton, notice } from "./widgets.js";

/** A finished job is shown for this many milliseconds, unless it is dismissed. */
const SHOWN_FOR = 600_000;
const DISMISSED = "outbox.dismissed";

/** @type {Record<Api.JobStage, string>} */
const STAGES = {
  checking: "Checking the patch",
  trying: "Trying one message first",
  editing: "Storing the edits",
  processing: "Done",
  reading_outbox: "Reading the outbox",
  reading_ledger: "Reading the broker or an inbox",
};

/** @type {Partial<Record<Api.JobKind, string>>} */
const VERBS = {
  resend: "Retrying",
  edit: "Editing and retrying",
  discard: "Discarding",
  rerun: "Rerunning",
  resend_missing: "Resending",
};

/** @param {Api.Job} job */
export function progress({ progress }) {
  const stage = progress ? STAGES[progress.stage] : "Starting";
  const counted = progress && progress.stage !== "trying" ? progress : undefined;
  return h(
    "div.progress",
    h("progress", { value: counted?.done, max: counted?.total || 1, "aria-label": "Progress" }),
    h(
      "small",
      counted ? `${stage}: ${number(counted.done)} of ${number(counted.total)}` : `${stage}…`,
    ),
  );
}

/**
 * Returns whether the job ended with a request, and not with a result.
 * @param {Api.Job} job
 */
const isHandedOver = ({ target, result, state }) =>
  target.retrying && !target.consumer && state === "succeeded" && !result?.done;

/** @param {Api.Job} job */
function outcome(job) {
  const { kind, state, result, error, target } = job;
  const where = target.consumer ? `for consumer ${target.consumer}` : `at ${target.destination}`;
  if (!result)
    return h("div", h("strong", `The repair ${where} has stopped.`), error && h("p", error));
  if (isHandedOver(job)) {
    const verb = kind === "discard" ? "discard" : "retry";
    const what = count(result.queued, kind === "edit" ? "edited message" : "message");
    const object = result.queued ? `${what} ${where}` : target.destination;
    return h("strong", `The relay was asked to ${verb} ${object} now.`);
  }
  if (target.consumer && kind !== "discard" && (target.retrying || kind === "rerun")) {
    const what = `${count(result.done + result.queued)} ${kind === "rerun" ? "again" : "now"}`;
    const rest = result.untouched > 0 && ` ${number(result.untouched)} left unchanged.`;
    return h("strong", `Consumer ${target.consumer} was asked to run ${what}.`, rest);
  }
  const verb =
    kind === "discard"
      ? "discarded"
      : target.consumer
        ? target.destination
          ? "republished"
          : "queued"
        : kind === "resend_missing"
          ? "resent"
          : "delivered";
  const parts = [
    result.failed && `${count(result.failed)} failed again ${where}.`,
    (result.done || !result.failed) && `${count(result.done)} ${verb} ${where}.`,
    state === "cancelled" && "The job was cancelled.",
    result.queued && `${number(result.queued)} still queued.`,
    result.untouched && `${number(result.untouched)} not sent.`,
  ];
  const failed =
    result.failed_message &&
    h("a", { href: `messages/${result.failed_message}` }, "Show the message");
  return h(
    "div",
    h("strong", parts.filter(Boolean).join(" ")),
    error && h("p", error, " ", failed),
  );
}

/** @param {import("./page.js").Page} tray */
export function followJobs(tray) {
  /** @type {Api.Job[]} */
  let jobs = [];
  const dismissed = () => sessionStorage.getItem(DISMISSED) ?? "";

  /** @param {Api.Job} job */
  const banner = (job) => {
    const { id, kind, state, target } = job;
    if (!job.finished_at) {
      const title = `${VERBS[kind]} ${count(job.messages ?? 0)} for ${target.consumer ?? target.destination}`;
      // It fails only if the job has just finished, which the refresh shows.
      const onclick = () => call("POST", `jobs/${id}/cancel`).then(refresh, refresh);
      const text = h("div", h("strong", title), h("span.muted", ` · ${job.user}`), progress(job));
      return notice("waiting", text, canAct() && button("Stop", null, { onclick }));
    }
    const dismiss = () => {
      sessionStorage.setItem(DISMISSED, dismissed().slice(-3600) + id);
      tray.redraw();
    };
    const verify =
      state === "succeeded" &&
      kind !== "discard" &&
      !target.retrying &&
      !location.pathname.endsWith("/reconcile");
    const tone =
      state === "failed" ? "error" : state === "cancelled" || isHandedOver(job) ? "none" : "ok";
    const link =
      verify &&
      h("a.button", { href: href("reconcile", { destination: target.destination }) }, "Verify");
    return notice(tone, outcome(job), link, iconButton("Dismiss", "close", dismiss));
  };

  tray.show(() => {
    const isRecent = (/** @type {Api.Job} */ { id, finished_at: at }) =>
      at && Date.now() - Date.parse(at) < SHOWN_FOR && !dismissed().includes(id);
    return [...jobs.filter((job) => !job.finished_at), ...jobs.slice(0, 2).filter(isRecent)].map(
      banner,
    );
  });
  addEventListener("popstate", tray.redraw);
  const finished = () =>
    jobs
      .filter((job) => job.finished_at)
      .map((job) => job.id)
      .join();
  let isLoaded = false;
  tray.load(async () => {
    const before = finished();
    const list = /** @type {Api.JobList} */ (await get("jobs"));
    jobs = list.jobs.filter((job) => job.started_at && !["reconcile", "erase"].includes(job.kind));
    if (isLoaded && finished() !== before) refresh();
    isLoaded = true;
  }, 1);
}

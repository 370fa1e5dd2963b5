// Numbers, durations and times as text.

import { h } from "./dom.js";

const NUMBER = new Intl.NumberFormat("en-US", { maximumFractionDigits: 1 });
const COMPACT = new Intl.NumberFormat("en-US", { notation: "compact", maximumFractionDigits: 1 });

/** @param {number | null | undefined} value */
export const number = (value) =>
  value == null ? "–" : NUMBER.format(value >= 10 ? Math.round(value) : value);

/**
 * Returns a number, with a mark if it is an estimate.
 * @param {number | null | undefined} value
 * @param {boolean} isEstimate
 */
export const figure = (value, isEstimate) => (isEstimate ? "~" : "") + number(value);

/** @param {number} value */
export const compact = (value) => COMPACT.format(value);

/**
 * @param {number} value
 * @param {string} noun
 */
export const count = (value, noun = "message") =>
  `${number(value)} ${noun}${value === 1 ? "" : "s"}`;

/** @param {number | null | undefined} seconds */
export function duration(seconds) {
  if (seconds == null) return "–";
  if (seconds > 0 && seconds < 1) return `${Math.round(seconds * 1000)} ms`;
  if (seconds < 120) return `${number(seconds)} s`;
  if (seconds < 7200) return `${number(seconds / 60)} min`;
  return seconds < 172800 ? `${number(seconds / 3600)} h` : `${number(seconds / 86400)} d`;
}

/** @param {number} value */
export const milliseconds = (value) =>
  value < 0.1 ? "< 0.1 ms" : value < 1000 ? `${number(value)} ms` : duration(value / 1000);

/** @param {number} size */
export function bytes(size) {
  if (size < 1024) return `${size} B`;
  return size < 2 ** 20 ? `${number(size / 1024)} KiB` : `${number(size / 2 ** 20)} MiB`;
}

/**
 * Returns the local date and time as `2026-01-31 12:00:00.000`.
 * @param {string | number} at
 */
export function stamp(at) {
  const date = new Date(at);
  const local = new Date(date.getTime() - date.getTimezoneOffset() * 60000);
  return local.toISOString().slice(0, 23).replace("T", " ");
}

/**
 * Returns the local time zone at that time, as `UTC` or `UTC+5:30`.
 * @param {string | number} at
 */
export function zone(at) {
  const east = -new Date(at).getTimezoneOffset();
  const [hours, minutes] = [Math.floor(Math.abs(east) / 60), Math.abs(east) % 60];
  return east ? `UTC${east < 0 ? "-" : "+"}${hours}${minutes ? `:${minutes}` : ""}` : "UTC";
}

/**
 * @param {string} at
 * @param {number} length 23 adds the milliseconds
 */
export const time = (at, length = 19) =>
  h("time", { datetime: at, title: at }, `${stamp(at).slice(0, length)} ${zone(at)}`);

/** @param {string | null | undefined} at */
export function ago(at) {
  if (!at) return "–";
  const seconds = Math.round((Date.now() - Date.parse(at)) / 1000);
  return h(
    "time",
    { datetime: at, title: `${stamp(at)} ${zone(at)}` },
    seconds < 2 ? "just now" : `${duration(seconds)} ago`,
  );
}

/** @param {string} at */
export function due(at) {
  const seconds = Math.round((Date.parse(at) - Date.now()) / 1000);
  return h(
    "time",
    { datetime: at, title: `${stamp(at)} ${zone(at)}` },
    seconds < 1 ? "now" : `in ${duration(seconds)}`,
  );
}

/**
 * Turns `no_relay` into `No relay`.
 * @param {string} word
 */
export const label = (word) => word.charAt(0).toUpperCase() + word.slice(1).replaceAll("_", " ");

/**
 * Starts a text of the server with a capital.
 * @param {string} text
 */
export const capital = (text) => text.charAt(0).toUpperCase() + text.slice(1);

/**
 * Shows the `commands` in a text of the server as code.
 * @param {string} text
 */
export const prose = (text) =>
  text.split("`").map((part, index) => (index % 2 ? h("code", part) : part));

/** Reads JSON whose numbers may not fit JavaScript's `number`, such as 64-bit IDs. */
import { checkChoice } from "../checks";
import type { Log } from "./log";

export interface JsonOptions {
  /**
   * What becomes of a number that `number` cannot hold. `warn` rounds it, and logs one warning for
   * each event type. `fail` dead-letters the message. `string` keeps its text. `bigint` returns an
   * integer beyond ±(2^53 − 1) as a `bigint`, and any other such number as text. Default: `warn`.
   *
   * Smaller numbers stay numbers, so with `bigint`, give such a field the type `number | bigint`.
   */
  unsafeNumbers?: UnsafeNumbers | undefined;
}

export type UnsafeNumbers = "warn" | "fail" | "string" | "bigint";

/** A number without an exponent always fits if it has at most 15 digits. */
const MAY_BE_UNSAFE = /(?:^|[:,[\s])-?(?:[\d.]{16}|[\d.]+[eE])/;
const INTEGER = /^-?\d+$/;
const PROBLEM = "has a number that JavaScript cannot hold exactly, such as an integer beyond 2^53";
const HINT =
  'Hint: pass { unsafeNumbers: "bigint" } to handlers() or json(). It also takes "string" and "fail"';

export function checkUnsafeNumbers(given: UnsafeNumbers = "warn"): UnsafeNumbers {
  return checkChoice<UnsafeNumbers>("unsafeNumbers", given, "warn", "fail", "string", "bigint");
}

/** Parses the payload of an event of this type. @internal */
export function parsePayload(json: string, mode: UnsafeNumbers, type: string, log: Log): unknown {
  const value: unknown = JSON.parse(json);
  if (mode === "warn" && !log.wouldWarn("numbers", type)) return value;
  if (!MAY_BE_UNSAFE.test(json)) return value;
  if (mode === "string" || mode === "bigint") return parseKeeping(json, mode);
  if (numbersOf(json).every(survives)) return value;
  if (mode === "fail") throw new Error(`it ${PROBLEM}, and unsafeNumbers is "fail"`);
  log.warnOnce("numbers", type, `event type "${type}" ${PROBLEM}, so it is rounded. ${HINT}`);
  return value;
}

/** Parses JSON, with strings for the numbers that do not fit. */
export function parseExactly(json: string): unknown {
  return parseKeeping(json, "string");
}

function parseKeeping(json: string, mode: "string" | "bigint"): unknown {
  return JSON.parse(json, (_, value: unknown, context?: { source?: string }): unknown => {
    const text = context?.source;
    if (typeof value !== "number" || text === undefined) return value;
    if (!INTEGER.test(text)) return survives(text) ? value : text;
    if (Number.isSafeInteger(value)) return value;
    return mode === "bigint" ? BigInt(text) : text;
  });
}

/** `json` must be valid. */
function numbersOf(json: string): string[] {
  const numbers = [];
  const token = /"|-?\d[\d.eE+-]*/g;
  for (let found = token.exec(json); found; found = token.exec(json)) {
    if (found[0] === '"') {
      let at = found.index + 1;
      for (; json[at] !== '"'; at++) if (json[at] === "\\") at++;
      token.lastIndex = at + 1;
    } else {
      numbers.push(found[0]);
    }
  }
  return numbers;
}

/** Whether JavaScript writes the number with the same value that it has read. */
function survives(text: string): boolean {
  const value = Number(text);
  return Number.isFinite(value) && significand(text) === significand(String(value));
}

function significand(text: string): string {
  const digits = text.replace(/[eE].*|\D/g, "").replace(/^0+/, "");
  let end = digits.length;
  while (digits[end - 1] === "0") end--;
  return digits.slice(0, end);
}

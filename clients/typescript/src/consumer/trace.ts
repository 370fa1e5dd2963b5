/** The stack trace of a handler's error, as it is stored and logged. */
import { truncate } from "../checks";
import { chain } from "../errors";
import { oneLine } from "./log";

/** The database's limit. An error and its causes get equal shares of what is left. */
const MAX_TRACE_BYTES = 8192;
/** The whole message is stored as the error's text, and must leave room for the frames here. */
const MAX_HEADING_BYTES = 300;

/** Returns `undefined` if what was thrown has no stack. */
export function traceOf(thrown: unknown): string | undefined {
  const errors = (chain(thrown) as Partial<Error>[]).filter(
    ({ stack }) => typeof stack === "string",
  );
  let trace = "";
  errors.forEach((error, n) => {
    const share = Math.floor((MAX_TRACE_BYTES - Buffer.byteLength(trace)) / (errors.length - n));
    trace += truncate(`${n > 0 ? "\nCaused by: " : ""}${linesOf(error).join("\n")}`, share);
  });
  return trace || undefined;
}

function linesOf({ name, message, stack = "" }: Partial<Error>): string[] {
  const heading = [name, message].filter((part) => typeof part === "string" && part !== "");
  // A message can quote a payload, whose lines must not pass for frames.
  const own =
    typeof message === "string" && message.includes("\n") ? stack.replace(message, "") : stack;
  const frames = own.split("\n").filter((line) => line.startsWith("    at "));
  return [truncate(oneLine(heading.join(": ")), MAX_HEADING_BYTES), ...frames.map(oneLine)];
}

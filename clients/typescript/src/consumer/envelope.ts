/** Unpacks the relay's CloudEvents envelope, in the binary and the structured format. */
import { parseId } from "../checks";
import { strictUtf8, validTime } from "./message";

export interface Opened {
  id?: string | undefined;
  topic?: string;
  key?: string;
  time?: Date | undefined;
  payload: Buffer;
  contentType: string | null;
  headers: Record<string, string>;
}

const BASE64 = /^[A-Za-z0-9+/]*={0,2}$/;

/**
 * `prefix` starts the names of the attribute headers on this broker. `topic` is the message's
 * topic, if the broker sets it and not the envelope.
 */
export function open(
  headers: Iterable<[string, string]>,
  contentType: string | null,
  payload: Buffer,
  prefix: string,
  topic?: string,
): Opened {
  const opened: Opened = { payload, contentType, headers: {} };
  for (const [name, value] of headers) {
    if (name.startsWith(prefix)) takeAttribute(opened, name.slice(prefix.length), value);
    else if (name !== "__proto__") opened.headers[name] = value;
    // An assignment would drop this header.
    else Object.defineProperty(opened.headers, name, { value, ...PLAIN_PROPERTY });
  }
  if (contentType?.startsWith("application/cloudevents+json")) takeDocument(opened);
  // The relay adds these two to every message that does not set them.
  const type = opened.headers.ce_type;
  if (type === opened.topic && type === (topic ?? opened.topic)) delete opened.headers.ce_type;
  if (opened.headers.ce_source === "outbox") delete opened.headers.ce_source;
  return opened;
}

const PLAIN_PROPERTY = { enumerable: true, writable: true, configurable: true };

/** Decodes standard base64. `Buffer.from` alone would skip invalid characters. */
export function fromBase64(text: string): Buffer | undefined {
  return text.length % 4 === 0 && BASE64.test(text) ? Buffer.from(text, "base64") : undefined;
}

function takeAttribute(opened: Opened, name: string, value: string): void {
  const id = name === "id" ? parseId(value) : undefined;
  const time = name === "time" ? validTime(Date.parse(value)) : undefined;
  if (id) opened.id ??= id;
  else if (time) opened.time = time;
  else if (name === "topic") opened.topic = value;
  else if (name === "partitionkey") opened.key = value;
  else if (name !== "specversion") opened.headers[`ce_${name}`] = value;
}

/** Leaves an unreadable document as the payload, so that a dead letter shows it. */
function takeDocument(opened: Opened): void {
  const document = members(opened.payload);
  if (document === undefined) return;
  const text = (json: string): string =>
    json.startsWith('"') ? (JSON.parse(json) as string) : json;
  const data = document.get("data");
  const payload =
    data === undefined ? fromBase64(text(document.get("data_base64") ?? "")) : Buffer.from(data);
  if (payload === undefined) return;
  opened.payload = payload;
  opened.contentType = null;
  for (const [name, json] of document) {
    if (name === "datacontenttype") opened.contentType = text(json);
    else if (name !== "data" && name !== "data_base64") takeAttribute(opened, name, text(json));
  }
}

/** Returns the source text of each member of a JSON object. Re-encoding would round numbers. */
function members(bytes: Buffer): Map<string, string> | undefined {
  let json: string;
  try {
    json = strictUtf8.decode(bytes).trim();
    JSON.parse(json);
  } catch {
    return undefined;
  }
  if (!json.startsWith("{")) return undefined;
  const found = new Map<string, string>();
  let name: string | undefined;
  let start = 1;
  let depth = 0;
  for (let at = 0; at < json.length; at++) {
    const char = json[at];
    if (char === '"') {
      for (at++; json[at] !== '"'; at++) if (json[at] === "\\") at++;
    } else if (depth === 1 && char === ":") {
      name = JSON.parse(json.slice(start, at)) as string;
      start = at + 1;
    } else if (depth === 1 && (char === "," || char === "}")) {
      if (name !== undefined) found.set(name, json.slice(start, at).trim());
      start = at + 1;
    } else if (char === "{" || char === "[") depth++;
    else if (char === "}" || char === "]") depth--;
  }
  return found;
}

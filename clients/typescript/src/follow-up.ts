/** Makes it safe for a handler to copy its message's headers to a message that it enqueues. */
import { isDeepStrictEqual } from "node:util";
import { type Message, strictUtf8 } from "./consumer/message";
import { parseExactly } from "./consumer/numbers";

type Headers = Readonly<Record<string, string>>;

/** A message as the outbox stores it. */
export interface FollowUp {
  readonly payload: Buffer;
  readonly key: string | null;
  readonly type: string | undefined;
}

type Stays = (handled: Message, followUp: FollowUp) => boolean;

const never: Stays = () => false;

/** A copied control header stays only together with what it describes. */
const CONTROL_HEADERS = new Map<string, Stays>([
  ["ce_type", (handled, next) => next.type === undefined && hasSamePayload(handled, next)],
  ["outbox-tombstone", hasSamePayload],
  ["outbox-key-encoding", hasSameKey],
  ["outbox-key-type", hasSameKey],
  ["outbox-redelivery", never],
  ["outbox-redrive", never],
  ["outbox-store", never],
  ["outbox-blocks-key", never],
  ["outbox-occurrence", never],
]);

/** Returns `headers` without the control headers that describe only a handled message. */
export function withoutInherited(
  headers: Headers,
  followUp: FollowUp,
  handled: readonly Message[],
): Headers {
  return Object.fromEntries(
    Object.entries(headers).filter(([name, value]) => {
      const stays = CONTROL_HEADERS.get(name);
      if (stays === undefined) return true;
      const origins = handled.filter((message) => message.headers[name] === value);
      return origins.length === 0 || origins.some((message) => stays(message, followUp));
    }),
  );
}

function hasSameKey({ key, headers }: Message, followUp: FollowUp): boolean {
  if (key === null || followUp.key === null) return key === followUp.key;
  // Kafka delivers the decoded key, and the queue in the database may deliver the stored text.
  const isEncoded = headers["outbox-key-encoding"] === "base64";
  return key.toString() === followUp.key || (isEncoded && key.toString("base64") === followUp.key);
}

function hasSamePayload(handled: Message, { payload }: FollowUp): boolean {
  if (handled.payload.equals(payload)) return true;
  try {
    const [before, after] = [strictUtf8.decode(handled.payload), strictUtf8.decode(payload)];
    // A handler may forward the value that it has read, with either kind of numbers.
    return [JSON.parse, parseExactly].some((parse) =>
      isDeepStrictEqual(parse(before), parse(after)),
    );
  } catch {
    return false;
  }
}

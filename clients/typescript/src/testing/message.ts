/** Builds a message as the relay and the consumer would. */
import { checkChoice, checkFunction, checkInteger } from "../checks";
import { Cancellation } from "../consumer/cancellation";
import { type Delivery, OpenDelivery } from "../consumer/delivery";
import { fromBase64, open } from "../consumer/envelope";
import type { Handler } from "../consumer/handlers";
import { processLog } from "../consumer/log";
import { forAttempt, type TypedMessage } from "../consumer/message";
import { withType } from "../event-type";
import { runAsHandler } from "../handling";
import { toRow } from "../mysql";
import { encode, type EncodedMessage, type MessageOptions } from "../outgoing";
import type { EnqueuedMessage } from "../recorder";
import { inTraceContext } from "../tracing";

/** The relay writes these from the message's own fields. */
const UNPUBLISHED = ["ce_id", "ce_time", "ce_specversion", "ce_expirytime", "content-type"];

export interface RunOptions extends MessageOptions {
  /** The number of the attempt. Default: 1. */
  attempt?: number | undefined;
}

/** Calls a handler without a transaction once. Its closing transaction receives `tx`. */
export function runHandler<Tx>(
  handler: Handler<Delivery<Tx>>,
  tx: Tx,
  topic: string,
  payload: unknown,
  options: RunOptions & { transactional: false },
): Promise<void>;
/** Calls a handler once with the message that `enqueue` would send. It uses no inbox. */
export function runHandler<Tx>(
  handler: Handler<Tx>,
  tx: Tx,
  topic: string,
  payload: unknown,
  options?: RunOptions,
): Promise<void>;
export async function runHandler(
  handler: Handler<never>,
  tx: unknown,
  topic: string,
  payload: unknown,
  { attempt = 1, transactional = true, ...options }: RunOptions & { transactional?: boolean } = {},
): Promise<void> {
  checkChoice("transactional", transactional, true, false);
  checkFunction("handler", handler);
  checkInteger("attempt", attempt, 1, 2 ** 31 - 1);
  const now = Date.now();
  const message = received(enqueued(encode({ ...options, topic, payload }), now), now, attempt);
  const handling = { messages: [message], tx: transactional ? tx : undefined, log: processLog };
  const call = (given: unknown): unknown =>
    runAsHandler(handling, () =>
      inTraceContext(message.headers, () => handler(message, given as never)),
    );
  if (transactional) {
    await call(tx);
  } else {
    const { thrown } = await new OpenDelivery(new Cancellation(), (work) => work(tx)).passTo(call);
    if (thrown) throw thrown.error;
  }
}

/** Returns the message that a store would hold after an enqueue at the time `now`. */
export function enqueued(message: EncodedMessage, now: number): EnqueuedMessage {
  const { id, deliver_after: after, expires_at: expires } = toRow(message, now);
  const payload = Buffer.from(message.payload, "base64");
  return withType({
    id,
    topic: message.topic,
    key: message.key,
    payload,
    contentType: message.content_type,
    headers: message.headers,
    deliverAfter: after === null ? null : new Date(after),
    expiresAt: expires === null ? null : new Date(expires),
    json: (): unknown => JSON.parse(payload.toString()),
  });
}

export function received(message: EnqueuedMessage, time: number, attempt: number): TypedMessage {
  const { id, topic, type, key, contentType, headers } = message;
  const sent = Object.entries({
    ...Object.fromEntries(Object.entries(headers).filter(([name]) => !UNPUBLISHED.includes(name))),
    ce_id: id,
    ce_type: type,
    ce_topic: topic,
  });
  const payload = Buffer.from(message.payload);
  const binaryKey = key !== null && headers["outbox-key-encoding"] === "base64";
  const fields = {
    id,
    topic,
    key: key === null ? null : ((binaryKey ? fromBase64(key) : null) ?? Buffer.from(key)),
    payload,
    contentType,
    headers: open(sent, null, payload, "ce_").headers,
    rawHeaders: Object.fromEntries(sent.map(([name, value]) => [name, Buffer.from(value)])),
    time: new Date(time),
    tombstone: headers["outbox-tombstone"] === "true" && payload.length === 0,
  };
  return forAttempt(fields, attempt);
}

/** Message IDs. The namespaces match the Rust consumer's and must never change. */
import { createHash, randomUUID } from "node:crypto";
import { checkUuid, parseUuid } from "../checks";
import { headerText } from "./message";

const POSITION_NAMESPACE = "8f1f53b491d35f7ea1d26c1b7c0e42aa";
const AMQP_NAMESPACE = "3c1e0d627a4f5b8e9d1752c8e06b41fa";

/**
 * Returns the message ID in the headers of a Kafka record, a RabbitMQ message or a webhook request.
 * Returns `undefined` if they contain none. `idHeader` names a header to try first.
 */
export function messageId(
  headers: Readonly<Record<string, unknown>> | null | undefined,
  { idHeader }: { idHeader?: string | undefined } = {},
): string | undefined {
  return [idHeader, "ce_id", "cloudEvents:id", "ce-id"]
    .map((name) => name && headers?.[name])
    .map((value): unknown => (Array.isArray(value) ? value.at(-1) : value))
    .map((value) => parseUuid(headerText(value)))
    .find((id) => id !== undefined);
}

/** Identifies a Kafka record that has no ID by its position. */
export function positionId(topic: string, partition: number, offset: string): string {
  return uuidV5(POSITION_NAMESPACE, `${topic}\n${partition}\n${offset}`);
}

/** Identifies a RabbitMQ message that has no ID header by its `message_id` property. */
export function amqpId(queue: string, property: unknown): string {
  if (typeof property !== "string") return randomUUID();
  return parseUuid(property) ?? uuidV5(AMQP_NAMESPACE, `${queue}\n${property}`);
}

function uuidV5(namespace: string, name: string): string {
  const hash = createHash("sha1").update(namespace, "hex").update(name).digest();
  hash.writeUInt8((hash.readUInt8(6) & 0x0f) | 0x50, 6);
  hash.writeUInt8((hash.readUInt8(8) & 0x3f) | 0x80, 8);
  return checkUuid("hash", hash.toString("hex", 0, 16));
}

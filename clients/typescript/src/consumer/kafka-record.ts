import type { KafkaMessage } from "kafkajs";
import { parseId } from "../checks";
import { open } from "./envelope";
import { positionId } from "./identity";
import { headerText, validTime } from "./message";
import type { BrokerDelivery } from "./source";

export function decode(
  { topic, partition }: { topic: string; partition: number },
  record: KafkaMessage,
  idHeader: string | undefined,
): Pick<BrokerDelivery, "message" | "positionTime"> {
  const rawHeaders = record.headers ?? {};
  const headers = new Map(
    Object.entries(rawHeaders).map(([name, value]) => [
      name,
      headerText(Array.isArray(value) ? value.at(-1) : value) ?? "",
    ]),
  );
  const ownId = idHeader === undefined ? undefined : parseId(headers.get(idHeader));
  const type = headers.get("content-type") ?? null;
  headers.delete("content-type");
  // A dead letter keeps only this header, and a redrive needs it to send a null value.
  if (record.value === null) headers.set("outbox-tombstone", "true");
  const opened = open(headers, type, record.value ?? Buffer.alloc(0), "ce_", topic);
  const id = ownId ?? opened.id;
  const message = {
    id: id ?? positionId(topic, partition, record.offset),
    topic,
    key: record.key,
    payload: opened.payload,
    contentType: opened.contentType,
    headers: opened.headers,
    rawHeaders,
    time: opened.time ?? validTime(Number(record.timestamp)) ?? new Date(),
    tombstone: record.value === null,
  };
  return {
    message,
    positionTime:
      id === undefined ? (validTime(Number(record.timestamp))?.getTime() ?? 0) : undefined,
  };
}

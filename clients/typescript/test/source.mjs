// A consumer with a mock source.
import { randomUUID } from "node:crypto";
import { once } from "node:events";
import { consume } from "commitsend";

export function message(fields) {
  const defaults = { topic: "t", key: Buffer.from("k"), payload: Buffer.from("{}"), headers: {} };
  return { id: randomUUID(), contentType: null, time: new Date(), ...defaults, ...fields };
}

/** Consumes until `stopAfter` messages are acknowledged, and returns their IDs. */
export async function consumeFromMemory(messages, { stopAfter = messages.length, ...options }) {
  const stop = new AbortController();
  const acknowledged = [];
  const source = {
    async read(reader) {
      const drained = once(reader.drained, "abort");
      messages.forEach((each, offset) =>
        reader.submit({
          message: each,
          partition: 0,
          offset: String(offset),
          revoked: new AbortController().signal,
          acknowledge: () => acknowledged.push(each.id) === stopAfter && stop.abort(),
        }),
      );
      await drained;
    },
  };
  const logger = { warn() {}, error() {} };
  const defaults = { maxAttempts: 2, initialBackoffMs: 1, logger };
  await consume({ source, signal: stop.signal, ...defaults, ...options });
  return acknowledged;
}

// The end of a Kafka session, with a mock of KafkaJS. The shared scenarios use a real broker.
import assert from "node:assert/strict";
import { EventEmitter } from "node:events";
import { it } from "node:test";
import { setImmediate } from "node:timers/promises";
import { KafkaSession } from "../dist/consumer/kafka-session.js";

it("a shutdown during a rebalance makes no call that would reconnect", async () => {
  const [calls, stop] = [[], new AbortController()];
  const join = () => consumer.emit("join", { payload: { memberAssignment: { t: [0] } } });
  const consumer = Object.assign(new EventEmitter(), {
    events: { GROUP_JOIN: "join" },
    connect() {},
    subscribe() {},
    pause() {},
    run: () => (join(), stop.abort()),
    disconnect: () => setImmediate().then(join),
  });
  const admin = {
    connect() {},
    fetchOffsets: () => (calls.push("group"), setImmediate([{ topic: "t" }])),
    fetchTopicOffsets: () => calls.push("topic"),
    disconnect: () => calls.push("disconnect"),
  };
  const reader = { stopping: stop.signal, drained: stop.signal };
  await new KafkaSession(consumer, admin, reader).run(["t"]);
  assert.deepEqual(calls, ["group", "topic", "disconnect"]);
});

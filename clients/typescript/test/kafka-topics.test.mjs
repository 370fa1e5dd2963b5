// Topics that cannot be read, with a mock of KafkaJS's cluster. The shared scenarios delete real ones.
import assert from "node:assert/strict";
import { it } from "node:test";
import { Topics } from "../dist/consumer/kafka-topics.js";

const failure = (type) => Object.assign(new Error(type), { type });
const DENIED = failure("TOPIC_AUTHORIZATION_FAILED");

function setUp(wanted, existing) {
  const scene = { existing, denied: [], warnings: [] };
  const cluster = {
    async metadata({ topics = scene.existing } = {}) {
      if (scene.isDown) throw new Error("connection refused");
      if (topics.some((topic) => !scene.existing.includes(topic)))
        throw failure("UNKNOWN_TOPIC_OR_PARTITION");
      const partitionMetadata = [{ partitionId: 0, leader: 1 }];
      return { topicMetadata: topics.map((topic) => ({ topic, partitionMetadata })) };
    },
    findBroker: async () => ({
      async fetch({ topics: [{ topic }] }) {
        if (scene.denied.includes(topic)) throw DENIED;
        throw Object.assign(new Error(), { name: "KafkaJSOffsetOutOfRange" });
      },
    }),
  };
  const topics = new Topics(wanted, {
    logger: { warn: (line) => scene.warnings.push(line) },
    incomplete: (value) => (scene.isIncomplete = value),
  });
  scene.check = async (error) => [await topics.check(cluster, error), scene.isIncomplete];
  return scene;
}

it("a topic that may be described but not read is named once, and returns", async () => {
  const scene = setUp(["a", "b"], ["a", "b"]);
  scene.denied = ["b"];
  assert.deepEqual(await scene.check(new Error("crash", { cause: DENIED })), [["a"], true]);
  assert.deepEqual(await scene.check(), [["a"], true]);
  assert.match(scene.warnings.join("\n"), /^cannot read topic "b", because access is denied.*$/);
  scene.denied = [];
  assert.deepEqual(await scene.check(), [["a", "b"], false]);
});

it("a pattern follows the topics, and an outage is no topic's fault", async () => {
  const scene = setUp([/^o/g, "a"], ["o1", "x"]);
  assert.deepEqual(await scene.check(), [["o1"], true]);
  scene.existing = ["a", "o2", "o3"];
  assert.deepEqual(await scene.check(), [["a", "o2", "o3"], false]);
  scene.isDown = true;
  await assert.rejects(scene.check(), /refused/);
  assert.equal(scene.warnings.length, 1);
});

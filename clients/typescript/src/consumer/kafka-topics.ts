/** Finds out which topics can be read. KafkaJS fails a whole request for one that cannot. */
import type { Cluster, Kafka } from "kafkajs";
import { chain } from "../errors";
import type { Reader } from "./source";

const DENIED = "TOPIC_AUTHORIZATION_FAILED";
const TROUBLES = new Map([
  ["UNKNOWN_TOPIC_OR_PARTITION", "it does not exist. Hint: create it, or correct `topics`"],
  ["INVALID_TOPIC_EXCEPTION", "its name is invalid. Hint: correct `topics`"],
  ["LEADER_NOT_AVAILABLE", "one of its partitions has no leader. Hint: check the brokers"],
  [DENIED, "access is denied. Hint: grant this user Describe and Read on it"],
]);
/** A fetch from here checks the permission, and returns no records. */
const BEYOND_THE_END = String(2n ** 62n);

/** @internal */
export class Topics {
  /** The error type of each topic that cannot be read. */
  private troubles = new Map<string, string>();
  private matched: string[] | undefined;

  constructor(
    private readonly wanted: readonly (string | RegExp)[],
    private readonly reader: Reader,
  ) {}

  get hasTrouble(): boolean {
    return this.troubles.size > 0;
  }

  /** Returns the readable topics, and reports the others. `failure` has ended a session. */
  async check(cluster: Cluster, failure?: unknown): Promise<string[]> {
    const named = this.wanted.filter((topic) => typeof topic === "string");
    const names = [...new Set([...named, ...(await this.match(cluster))])].sort();
    const troubles = new Map<string, string>();
    const hasAny = names.length > 0 && (await troubleOf(metadataOf(cluster, names)));
    for (const topic of names) {
      let trouble = hasAny ? await troubleOf(metadataOf(cluster, [topic])) : undefined;
      // Metadata needs only the permission Describe, and a denied fetch names no topic.
      if (typeOf(failure) === DENIED || this.troubles.get(topic) === DENIED) {
        trouble ??= await troubleOf(tryToFetch(cluster, topic));
      }
      if (trouble) troubles.set(topic, trouble);
    }
    this.report(troubles);
    return names.filter((topic) => !troubles.has(topic));
  }

  private async match(cluster: Cluster): Promise<string[]> {
    const patterns = this.wanted.filter((topic) => typeof topic !== "string");
    if (patterns.length === 0) return [];
    try {
      const { topicMetadata } = await cluster.metadata();
      this.matched = topicMetadata
        .map(({ topic }) => topic)
        .filter((topic) => patterns.some((pattern) => topic.search(pattern) >= 0));
    } catch (error) {
      // The list fails as a whole while any topic of the cluster lacks a leader.
      if (this.matched === undefined || typeOf(error) === undefined) throw error;
    }
    return this.matched;
  }

  private report(troubles: Map<string, string>): void {
    const { logger } = this.reader;
    for (const [topic, type] of troubles) {
      if (this.troubles.has(topic)) continue;
      logger.warn(`cannot read topic "${topic}", because ${TROUBLES.get(type) ?? type}`);
    }
    for (const topic of this.troubles.keys()) {
      if (!troubles.has(topic)) logger.info?.(`no longer waits for topic "${topic}"`);
    }
    this.troubles = troubles;
    this.reader.incomplete(this.hasTrouble);
  }
}

/** Returns connections whose metadata is never cached. KafkaJS passes them only to an assigner. */
export function clusterOf(kafka: Kafka, groupId: string, allowAutoTopicCreation: boolean): Cluster {
  let found: Cluster | undefined;
  kafka.consumer({
    groupId,
    allowAutoTopicCreation,
    metadataMaxAge: -1,
    partitionAssigners: [({ cluster }) => (found = cluster) as never],
  });
  return found as Cluster;
}

/** KafkaJS's types omit the argument. */
function metadataOf(cluster: Cluster, topics: string[]): ReturnType<Cluster["metadata"]> {
  const metadata: (options: object) => ReturnType<Cluster["metadata"]> =
    cluster.metadata.bind(cluster);
  return metadata({ topics });
}

async function tryToFetch(cluster: Cluster, topic: string): Promise<void> {
  const { topicMetadata } = await metadataOf(cluster, [topic]);
  const first = topicMetadata[0]?.partitionMetadata[0];
  if (first === undefined) return;
  const broker = await cluster.findBroker({ nodeId: String(first.leader) });
  const partitions = [{ partition: first.partitionId, fetchOffset: BEYOND_THE_END, maxBytes: 1 }];
  try {
    await broker.fetch({ maxWaitTime: 0, minBytes: 0, topics: [{ topic, partitions }] });
  } catch (error) {
    if ((error as Error).name !== "KafkaJSOffsetOutOfRange") throw error;
  }
}

/** Rejects if the call fails for another reason than a topic. */
async function troubleOf(call: Promise<unknown>): Promise<string | undefined> {
  try {
    await call;
    return undefined;
  } catch (error) {
    const type = typeOf(error);
    if (type === undefined) throw error;
    return type;
  }
}

function typeOf(error: unknown): string | undefined {
  return (chain(error) as { type?: string }[]).find(({ type = "" }) => TROUBLES.has(type))?.type;
}

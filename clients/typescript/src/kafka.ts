/** A consumer's source over KafkaJS. */
import type { ConsumerConfig, KafkaConfig, SASLOptions } from "kafkajs";
import { rejectUnknown } from "./checks";
import { KafkaSession } from "./consumer/kafka-session";
import { inboxSource, type Source } from "./consumer/source";
import { type BrokerUrl, parseBrokerUrl } from "./consumer/url";

export interface KafkaOptions {
  /** The topics to read. KafkaJS matches a pattern against the topics that exist on connecting. */
  topics: readonly (string | RegExp)[];
  /** Passed to `new Kafka()`. Overrides what the URL sets. */
  client?: Partial<KafkaConfig> | undefined;
  /** Passed to `kafka.consumer()`. The group is always the consumer's name. */
  consumer?: Omit<ConsumerConfig, "groupId"> | undefined;
}

/**
 * Returns a source for `kafka://[USER:PASSWORD@]HOST[:PORT][,HOST...]` or `kafkas://...`. With
 * `inbox:`, the consumer reads only its queue in the database, and KafkaJS is not loaded.
 */
export function kafka(url: string, { topics, client, consumer, ...rest }: KafkaOptions): Source {
  rejectUnknown(rest);
  const inbox = inboxSource(url);
  // The database compares names, and would report each topic of a pattern as missing.
  const names =
    isTopicList(topics) && topics.every((one) => typeof one === "string") ? [...topics] : [];
  if (inbox) return { ...inbox, topics: names };
  // eslint-disable-next-line @typescript-eslint/no-require-imports -- `inbox:` works without it
  const { Kafka, logLevel } = require("kafkajs") as typeof import("kafkajs");
  if (!isTopicList(topics)) {
    throw new TypeError("topics must be a non-empty array of names or regular expressions");
  }
  const address = parseBrokerUrl(url, "kafka");
  const sasl = client?.sasl ?? saslOf(address);
  const config: KafkaConfig = {
    clientId: "commitsend",
    brokers: address.hosts.map(({ host, port = 9092 }) => `${host}:${port}`),
    ssl: address.tls ?? false,
    ...(sasl && { sasl }),
    connectionTimeout: 10_000,
    logLevel: logLevel.NOTHING,
    ...client,
  };
  return {
    broker: "Kafka",
    kind: "kafka",
    topics: names,
    read(reader) {
      const cluster = new Kafka(config);
      const member = cluster.consumer({
        allowAutoTopicCreation: false,
        readUncommitted: false,
        // KafkaJS sends heartbeats and resumes partitions only between fetches.
        maxWaitTimeInMs: 250,
        ...consumer,
        groupId: reader.consumer,
        // The consumer reconnects by itself, also after errors that KafkaJS considers final.
        retry: { retries: 2, ...consumer?.retry, restartOnFailure: () => Promise.resolve(false) },
      });
      return new KafkaSession(member, cluster.admin({ retry: { retries: 2 } }), reader).run([
        ...topics,
      ]);
    },
  };
}

function isTopicList(topics: unknown): boolean {
  return (
    Array.isArray(topics) &&
    topics.length > 0 &&
    topics.every((topic) => topic instanceof RegExp || (typeof topic === "string" && topic !== ""))
  );
}

function saslOf({ credentials, options }: BrokerUrl): SASLOptions | undefined {
  const mechanism = options.get("sasl_mechanism")?.toLowerCase() ?? "plain";
  if (mechanism !== "plain" && mechanism !== "scram-sha-256" && mechanism !== "scram-sha-512") {
    throw new TypeError(
      `sasl_mechanism "${mechanism}" cannot be configured by URL. Hint: pass client.sasl`,
    );
  }
  return credentials && { mechanism, ...credentials };
}

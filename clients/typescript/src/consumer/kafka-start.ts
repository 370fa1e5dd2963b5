/**
 * Starts a new group at the end of its topics. The ends of all partitions are committed together,
 * so a partition without an offset was added later, and is read from its beginning.
 */
import type { Admin, Consumer, TopicPartitionOffset } from "kafkajs";

/** @internal */
export class Start {
  /** Undefined until they are located, and empty once the group has offsets. */
  private ends: TopicPartitionOffset[] | undefined;

  constructor(private readonly groupId: string) {}

  /** Notes the ends at this process's first connection. It closes `admin`. */
  async locate(admin: Admin, topics: string[]): Promise<void> {
    if (this.ends) return;
    try {
      await admin.connect();
      const ends = [];
      for (const topic of topics) {
        for (const { partition, high } of await admin.fetchTopicOffsets(topic)) {
          ends.push({ topic, partition, offset: high });
        }
      }
      this.ends = ends;
    } finally {
      await admin.disconnect();
    }
  }

  /** Commits the ends if the group has no offset yet. Only a member of the group can. */
  async commit(admin: Admin, consumer: Consumer, topics: string[]): Promise<void> {
    const ends = this.ends?.filter(({ topic }) => topics.includes(topic)) ?? [];
    if (ends.length > 0) {
      const known = await admin.fetchOffsets({ groupId: this.groupId, topics });
      const offsets = known.flatMap(({ partitions }) => partitions);
      if (offsets.every(({ offset }) => BigInt(offset) < 0n)) await consumer.commitOffsets(ends);
    }
    this.ends = [];
  }
}

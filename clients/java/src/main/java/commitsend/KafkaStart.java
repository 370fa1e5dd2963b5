package commitsend;

import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.Collection;
import java.util.HashMap;
import java.util.HashSet;
import java.util.HexFormat;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.stream.Collectors;
import org.apache.kafka.clients.consumer.Consumer;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.errors.TopicAuthorizationException;

/**
 * Decides where a group starts in a topic that it subscribes to for the first time.
 *
 * <p>It commits that start for all of the topic's partitions at once. A partition without an offset
 * was therefore added later, and is read from its beginning. So is a topic that was created later:
 * Kafka keeps no offsets for a missing topic, so each commit lists the group's topics.
 */
final class KafkaStart {
  private static final Duration TIMEOUT = Duration.ofSeconds(10);
  private static final String PREFIX = "commitsend-topics ";

  /** Keeps a commit's metadata below the broker's default limit of 4,096 bytes. */
  private static final int LISTED_MAX = 400;

  private final List<String> topics;
  private final boolean atBeginning;

  /** A new group reads records of up to this age. Null stands for none. */
  private final Duration age;

  /** The topics that may be new to the group. */
  private final Set<String> undecided = new HashSet<>();

  /** The start of partitions for which the broker denied the commit. */
  private final Map<TopicPartition, Long> uncommitted = new HashMap<>();

  private String metadata = "";

  KafkaStart(List<String> topics, boolean atBeginning, Duration age) {
    this.topics = topics;
    this.atBeginning = atBeginning;
    this.age = age;
    if (!atBeginning) {
      undecided.addAll(topics);
    }
  }

  /** All records of a topic that is missing now will be newer than the group. */
  void noteMissing(Collection<String> missing) {
    if (undecided.removeAll(missing)) {
      listTopics();
    }
  }

  /** Returns whether one of the subscribed topics was undecided. */
  boolean decide(Consumer<?, ?> client) {
    if (client.subscription().stream().noneMatch(undecided::contains)) {
      return false;
    }
    var partitions = new HashMap<String, Set<TopicPartition>>();
    var all = new HashSet<TopicPartition>();
    for (String topic : client.subscription()) {
      partitions.put(
          topic,
          client.partitionsFor(topic, TIMEOUT).stream()
              .map(info -> new TopicPartition(topic, info.partition()))
              .collect(Collectors.toSet()));
      all.addAll(partitions.get(topic));
    }
    client
        .committed(all, TIMEOUT)
        .forEach((name, offset) -> {
          if (offset != null) {
            undecided.removeIf(topic -> topic.equals(name.topic()) || lists(offset, topic));
          }
        });
    partitions.forEach((topic, names) -> {
      if (undecided.contains(topic) && !names.isEmpty()) {
        commitStart(client, names);
      }
      undecided.remove(topic);
    });
    listTopics();
    return true;
  }

  /** Positions a partition for which the group has no offset. */
  void seek(Consumer<?, ?> client, TopicPartition name) {
    if (uncommitted.containsKey(name)) {
      client.seek(name, uncommitted.get(name));
    } else {
      client.seekToBeginning(List.of(name));
    }
  }

  /** Returns what to commit for an offset. */
  OffsetAndMetadata commitOf(long offset) {
    return new OffsetAndMetadata(offset, metadata);
  }

  private void commitStart(Consumer<?, ?> client, Set<TopicPartition> names) {
    var starts = new HashMap<>(client.endOffsets(names, TIMEOUT));
    if (age != null) {
      long since = Math.max(0, System.currentTimeMillis() - age.toMillis());
      var times = names.stream().collect(Collectors.toMap(name -> name, name -> since));
      client
          .offsetsForTimes(times, TIMEOUT)
          .forEach((name, first) -> {
            if (first != null) {
              starts.put(name, first.offset());
            }
          });
    }
    var offsets = new HashMap<TopicPartition, OffsetAndMetadata>();
    starts.forEach((name, offset) -> offsets.put(name, commitOf(offset)));
    try {
      client.commitSync(offsets, TIMEOUT);
    } catch (TopicAuthorizationException e) {
      // The first fetch is denied too, and reports that.
      uncommitted.putAll(starts);
    }
  }

  private void listTopics() {
    if (!atBeginning) {
      metadata =
          topics.stream()
              .filter(topic -> !undecided.contains(topic))
              .limit(LISTED_MAX)
              .map(KafkaStart::hash)
              .collect(Collectors.joining(" ", PREFIX, ""));
    }
  }

  private static boolean lists(OffsetAndMetadata offset, String topic) {
    return offset.metadata().startsWith(PREFIX) && offset.metadata().contains(hash(topic));
  }

  private static String hash(String topic) {
    byte[] name = topic.getBytes(StandardCharsets.UTF_8);
    return HexFormat.of().formatHex(Ids.digest("SHA-256").digest(name), 0, 4);
  }
}

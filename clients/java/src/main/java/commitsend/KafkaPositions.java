package commitsend;

import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.Objects;
import java.util.stream.Collectors;
import org.apache.kafka.clients.consumer.Consumer;
import org.apache.kafka.clients.consumer.InvalidOffsetException;
import org.apache.kafka.clients.consumer.LogTruncationException;
import org.apache.kafka.clients.consumer.NoOffsetForPartitionException;
import org.apache.kafka.clients.consumer.OffsetOutOfRangeException;
import org.apache.kafka.common.TopicPartition;

/**
 * Applies {@code auto.offset.reset} in place of the Kafka client, which would skip deleted records
 * without counting them.
 */
final class KafkaPositions {
  private static final Duration TIMEOUT = Duration.ofSeconds(10);
  private static final String BY_DURATION = "by_duration:";

  final KafkaStart start;
  private final State state;
  private final String policy;

  KafkaPositions(State state, String policy, List<String> topics) {
    this.state = state;
    this.policy = policy.trim().toLowerCase(Locale.ROOT);
    if (!this.policy.matches("earliest|latest|none|" + BY_DURATION + ".+")) {
      throw new IllegalArgumentException(
          "auto.offset.reset must be earliest, latest, none or by_duration:DURATION");
    }
    Duration age =
        this.policy.startsWith(BY_DURATION)
            ? Duration.parse(this.policy.substring(BY_DURATION.length()))
            : null;
    start = new KafkaStart(topics, age == null && !this.policy.equals("latest"), age);
  }

  /** Gives a position to the partitions that have none, or one that the broker rejected. */
  void repair(Consumer<?, ?> client, InvalidOffsetException error) {
    if (start.decide(client)) {
      // The next poll reads the offsets that this has committed.
      return;
    }
    Map<TopicPartition, Long> offsets = new HashMap<>();
    if (error instanceof LogTruncationException truncated) {
      truncated.divergentOffsets().forEach((name, offset) -> offsets.put(name, offset.offset()));
    } else if (error instanceof OffsetOutOfRangeException rejected) {
      for (var first : client.beginningOffsets(rejected.partitions(), TIMEOUT).entrySet()) {
        long lost = first.getValue() - rejected.offsetOutOfRangePartitions().get(first.getKey());
        if (lost > 0) {
          state.offsetsLost("partition " + first.getKey(), lost);
          offsets.put(first.getKey(), first.getValue());
        }
      }
    }
    offsets.forEach(client::seek);
    for (TopicPartition name : error.partitions()) {
      if (!offsets.containsKey(name)) {
        if (policy.equals("none") && !isAdded(client, name, error)) {
          throw error;
        }
        if (error instanceof OffsetOutOfRangeException) {
          // The topic was created again or has lost its end, so its records may be unread.
          state.settings.warn("partition " + name + " restarts at its beginning", error);
          client.seekToBeginning(List.of(name));
        } else {
          start.seek(client, name);
        }
      }
    }
  }

  /** Returns whether the group has offsets for the topic, but not for this partition. */
  private static boolean isAdded(
      Consumer<?, ?> client, TopicPartition name, InvalidOffsetException error) {
    if (!(error instanceof NoOffsetForPartitionException)) {
      return false;
    }
    var siblings =
        client.partitionsFor(name.topic(), TIMEOUT).stream()
            .map(info -> new TopicPartition(name.topic(), info.partition()))
            .collect(Collectors.toSet());
    return client.committed(siblings, TIMEOUT).values().stream().anyMatch(Objects::nonNull);
  }
}

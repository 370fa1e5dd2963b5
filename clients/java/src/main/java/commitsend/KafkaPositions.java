package commitsend;

import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import org.apache.kafka.clients.consumer.Consumer;
import org.apache.kafka.clients.consumer.InvalidOffsetException;
import org.apache.kafka.clients.consumer.LogTruncationException;
import org.apache.kafka.clients.consumer.OffsetOutOfRangeException;
import org.apache.kafka.common.TopicPartition;

/**
 * Applies {@code auto.offset.reset} in place of the Kafka client, which would skip deleted records
 * without counting them.
 */
final class KafkaPositions {
  private static final Duration TIMEOUT = Duration.ofSeconds(10);
  private static final String BY_DURATION = "by_duration:";

  private final State state;
  private final String policy;

  KafkaPositions(State state, String policy) {
    this.state = state;
    this.policy = policy.trim().toLowerCase(Locale.ROOT);
    if (!this.policy.matches("earliest|latest|none|" + BY_DURATION + ".+")) {
      throw new IllegalArgumentException(
          "auto.offset.reset must be earliest, latest, none or by_duration:DURATION");
    }
  }

  /** Gives a position to the partitions that have none, or one that the broker rejected. */
  void repair(Consumer<?, ?> client, InvalidOffsetException error) {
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
        if (policy.equals("none")) {
          throw error;
        }
        if (error instanceof OffsetOutOfRangeException) {
          state.settings.warn("partition " + name + " restarts at \"" + policy + "\"", error);
        }
        reset(client, name);
      }
    }
  }

  private void reset(Consumer<?, ?> client, TopicPartition name) {
    if (policy.equals("earliest")) {
      client.seekToBeginning(List.of(name));
      return;
    }
    if (policy.startsWith(BY_DURATION)) {
      long age = Duration.parse(policy.substring(BY_DURATION.length())).toMillis();
      long since = Math.max(0, System.currentTimeMillis() - age);
      var first = client.offsetsForTimes(Map.of(name, since), TIMEOUT).get(name);
      if (first != null) {
        client.seek(name, first.offset());
        return;
      }
    }
    client.seekToEnd(List.of(name));
  }
}

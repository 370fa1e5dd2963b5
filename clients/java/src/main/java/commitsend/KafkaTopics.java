package commitsend;

import java.time.Duration;
import java.util.ArrayList;
import java.util.Collection;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.stream.Collectors;
import org.apache.kafka.clients.consumer.Consumer;
import org.apache.kafka.common.errors.TimeoutException;
import org.apache.kafka.common.errors.TopicAuthorizationException;

/** Tracks which of a consumer's topics it cannot read, so that they stop no other topic. */
final class KafkaTopics {
  private static final Duration TIMEOUT = Duration.ofSeconds(1);
  private static final long CHECK_INTERVAL_NANOS = Duration.ofSeconds(2).toNanos();

  /** A denied topic is fetched again after this long, and is readable after twice as long. */
  private static final long DENIAL_NANOS = Duration.ofSeconds(5).toNanos();

  private final List<String> all;
  private final Settings settings;
  private final Set<String> missing = new HashSet<>();

  /** The topics that the login may not even describe. */
  private final Set<String> hidden = new HashSet<>();

  /** When the broker last denied a request for each topic. */
  private final Map<String, Long> denied = new HashMap<>();

  private long lastCheck = System.nanoTime() - CHECK_INTERVAL_NANOS;

  KafkaTopics(List<String> all, Settings settings) {
    this.all = all;
    this.settings = settings;
  }

  /** Returns false if no check was due. The client has cached the topics that it reads. */
  boolean check(Consumer<?, ?> client) {
    if (System.nanoTime() - lastCheck < CHECK_INTERVAL_NANOS) {
      return false;
    }
    denied.values().removeIf(at -> System.nanoTime() - at > 2 * DENIAL_NANOS);
    try {
      for (String topic : all) {
        check(client, topic);
      }
    } catch (TimeoutException unknown) {
      // The reader reports a silent broker, and the next check asks again.
    }
    lastCheck = System.nanoTime();
    return true;
  }

  private void check(Consumer<?, ?> client, String topic) {
    try {
      if (!client.partitionsFor(topic, TIMEOUT).isEmpty()) {
        missing.remove(topic);
      } else if (missing.add(topic)) {
        settings.warn(
            "Kafka topic \"%s\" does not exist, and is read when it appears. Hint: create it, or correct its name"
                .formatted(topic));
      }
      hidden.remove(topic);
    } catch (TopicAuthorizationException e) {
      deny(List.of(topic), e);
      hidden.add(topic);
    }
  }

  /** Throws the error if every topic is denied, as for any other missing permission. */
  void deny(Collection<String> topics, TopicAuthorizationException error) {
    var added = new ArrayList<>(topics);
    added.removeIf(topic -> denied.containsKey(topic) || hidden.contains(topic));
    topics.forEach(topic -> denied.put(topic, System.nanoTime()));
    if (denied.keySet().containsAll(all)) {
      throw error;
    }
    for (String topic : added) {
      settings.warn(
          "Kafka denies access to topic \"%s\", which is read when that ends. Hint: grant this login Describe and Read on it"
              .formatted(topic));
    }
  }

  /** Returns the topics to subscribe to. The client would log or throw for each of the others. */
  Set<String> present() {
    return all.stream()
        .filter(topic -> !missing.contains(topic) && !hidden.contains(topic))
        .collect(Collectors.toSet());
  }

  Set<String> missing() {
    return missing;
  }

  boolean isReadable(String topic) {
    return !missing.contains(topic) && !hidden.contains(topic) && !denied.containsKey(topic);
  }

  boolean areAllReadable() {
    return missing.isEmpty() && hidden.isEmpty() && denied.isEmpty();
  }

  /** Returns whether a fetch of the topic would come too soon after its denial. */
  boolean mustWait(String topic) {
    return denied.containsKey(topic) && System.nanoTime() - denied.get(topic) < DENIAL_NANOS;
  }
}

package commitsend;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.stream.IntStream;
import org.apache.kafka.clients.consumer.MockConsumer;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.common.PartitionInfo;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.errors.TopicAuthorizationException;
import org.junit.jupiter.api.Test;

/** What the shared scenarios' broker cannot show: permissions, and changed subscriptions. */
class KafkaTopicsTest {
  private final Map<TopicPartition, OffsetAndMetadata> group = new HashMap<>();
  private final Client client = new Client();

  private final class Client extends MockConsumer<byte[], byte[]> {
    Client() {
      super("none");
    }

    @Override
    public synchronized List<PartitionInfo> partitionsFor(String topic, Duration timeout) {
      if (topic.equals("secret")) {
        throw new TopicAuthorizationException(Set.of(topic));
      }
      return super.partitionsFor(topic, timeout);
    }

    @Override
    public synchronized Map<TopicPartition, OffsetAndMetadata> committed(
        Set<TopicPartition> names, Duration timeout) {
      var offsets = new HashMap<TopicPartition, OffsetAndMetadata>();
      names.forEach(name -> offsets.put(name, group.get(name)));
      return offsets;
    }

    @Override
    public void commitSync(Map<TopicPartition, OffsetAndMetadata> offsets, Duration timeout) {
      group.putAll(offsets);
    }
  }

  @Test
  void onlyATopicThatIsNewToTheGroupStartsAtItsEnd() {
    create("orders", 2);
    KafkaStart first = start(List.of("orders", "later"), List.of("later"));
    assertEquals(
        Set.of(new TopicPartition("orders", 0), new TopicPartition("orders", 1)), group.keySet());
    group.put(new TopicPartition("orders", 0), first.commitOf(8));

    create("orders", 3);
    create("later", 1);
    create("subscribed", 1);
    start(List.of("orders", "later", "subscribed"), List.of());
    assertEquals(7, group.get(new TopicPartition("subscribed", 0)).offset());
    assertEquals(8, group.get(new TopicPartition("orders", 0)).offset());
    assertEquals(3, group.size());
  }

  @Test
  void deniedTopicIsNamedOnceAndStopsOnlyTheLastOne() throws Exception {
    String name = Database.unique();
    FakeOutbox fake = FakeOutbox.start();
    try (fake;
        var log = new LogLines(name);
        var consumer =
            InboxConsumer.builder(new Inbox(name, TestScope.noDatabase()))
                .start((message, tx) -> {})) {
      create("orders", 1);
      var topics = new KafkaTopics(List.of("orders", "secret"), consumer.state.settings);
      topics.check(client);
      var error = new TopicAuthorizationException("denied");
      topics.deny(Set.of("secret"), error);
      assertEquals(Set.of("orders"), topics.present());
      assertFalse(topics.areAllReadable() || topics.mustWait("orders"));
      assertEquals(1, log.count("\"secret\""));
      assertThrows(TopicAuthorizationException.class, () -> topics.deny(Set.of("orders"), error));
    }
  }

  private KafkaStart start(List<String> topics, List<String> missing) {
    var start = new KafkaStart(topics, false, null);
    start.noteMissing(missing);
    client.subscribe(topics.stream().filter(topic -> !missing.contains(topic)).toList());
    assertTrue(start.decide(client));
    assertFalse(start.decide(client));
    return start;
  }

  /** Each partition ends at offset 7. */
  private void create(String topic, int partitions) {
    client.updatePartitions(
        topic,
        IntStream.range(0, partitions)
            .mapToObj(n -> new PartitionInfo(topic, n, null, null, null))
            .toList());
    IntStream.range(0, partitions)
        .forEach(n -> client.updateEndOffsets(Map.of(new TopicPartition(topic, n), 7L)));
  }
}

package commitsend;

import java.time.Duration;
import java.time.Instant;
import java.util.ArrayList;
import java.util.Collection;
import java.util.HashMap;
import java.util.LinkedHashMap;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Map;
import java.util.OptionalLong;
import java.util.Set;
import org.apache.kafka.clients.consumer.ConsumerRebalanceListener;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.ConsumerRecords;
import org.apache.kafka.clients.consumer.InvalidOffsetException;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.Metric;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.errors.AuthenticationException;
import org.apache.kafka.common.errors.AuthorizationException;
import org.apache.kafka.common.errors.FencedInstanceIdException;
import org.apache.kafka.common.errors.InvalidSessionTimeoutException;
import org.apache.kafka.common.errors.InvalidTopicException;
import org.apache.kafka.common.errors.TimeoutException;
import org.apache.kafka.common.errors.TopicAuthorizationException;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;

/** Polls Kafka on one thread, and commits offsets up to the first unfinished record. */
final class KafkaReader implements ConsumerRebalanceListener {
  private static final Duration POLL = Duration.ofMillis(100);
  private static final Duration COMMIT_TIMEOUT = Duration.ofSeconds(3);
  private static final long COMMIT_INTERVAL_NANOS = Duration.ofMillis(200).toNanos();

  /** A poll cannot be woken when a paused partition has room again, so it must be short. */
  private static final Duration POLL_WHILE_PAUSED = Duration.ofMillis(5);

  /** The client retries without end, so only its silence shows that no broker is reachable. */
  private static final Duration SILENCE = Duration.ofSeconds(15);

  /** The group has gone on without a member whose rebalance takes this long. */
  private static final Duration REBALANCE_MAX = Duration.ofMinutes(5);

  /** The client's default would leave an added partition unread for up to 5 minutes. */
  private static final int METADATA_AGE_MILLIS = 10_000;

  /** The limit on the size of unfinished records. */
  private static final long MAX_BYTES = 64L << 20;

  private final State state;
  private final Map<String, Object> properties;
  private final KafkaTopics topics;
  private final KafkaPositions positions;
  private final Map<TopicPartition, Partition> partitions = new HashMap<>();

  /** A rebalance revokes every partition first. These may come back, so their jobs continue. */
  private final Map<TopicPartition, Partition> revoked = new HashMap<>();

  private long revokedAt;
  private KafkaConsumer<byte[], byte[]> client;
  private long lastCommit = System.nanoTime();
  private boolean joined;
  private boolean paused;
  private Object responses;
  private long lastResponse;
  private boolean silent;

  KafkaReader(State state, Map<String, Object> properties, List<String> topics) {
    this.state = state;
    this.topics = new KafkaTopics(topics, state.settings);
    this.properties = new HashMap<>(properties);
    this.properties.put("group.id", state.settings.inbox().consumer);
    this.properties.put("enable.auto.commit", "false");
    positions = new KafkaPositions(state, properties.get("auto.offset.reset").toString(), topics);
    this.properties.put("auto.offset.reset", "none");
    this.properties.putIfAbsent("metadata.max.age.ms", METADATA_AGE_MILLIS);
    // One poll can exceed maxPending by this many records.
    int perPoll = Math.max(1, Math.min(500, state.settings.maxPending() / 4));
    this.properties.putIfAbsent("max.poll.records", perPoll);
  }

  void run() throws InterruptedException {
    while (!state.stop.isSet()) {
      client = null;
      try {
        consume();
      } catch (KafkaException e) {
        if (isFatal(e)) {
          throw e;
        }
        state.awaitResubscription("cannot read from Kafka", e);
      }
    }
  }

  private boolean isFatal(KafkaException error) {
    if (client == null) {
      // The constructor resolves host names. Its other errors are in the configuration.
      return !Errors.describe(error).contains("No resolvable bootstrap urls");
    }
    return error instanceof AuthenticationException
        || error instanceof AuthorizationException
        || error instanceof FencedInstanceIdException
        || error instanceof InvalidSessionTimeoutException
        || error instanceof InvalidTopicException;
  }

  // The replacement for close(Duration) does not exist in kafka-clients 3.
  @SuppressWarnings("deprecation")
  private void consume() throws InterruptedException {
    var bytes = new ByteArrayDeserializer();
    client = new KafkaConsumer<>(properties, bytes, bytes);
    try {
      joined = false;
      lastResponse = System.nanoTime();
      Metric responseCount = responseCount();
      while (!state.stop.isSet()) {
        try {
          if (subscribe()) {
            submit(client.poll(paused ? POLL_WHILE_PAUSED : POLL));
          } else {
            Thread.sleep(POLL.toMillis());
          }
          applyBackpressure();
          if (System.nanoTime() - lastCommit >= COMMIT_INTERVAL_NANOS) {
            lastCommit = System.nanoTime();
            measureBacklog();
            commitAsync();
            detectSilence(responseCount);
            if (silent || lastCommit - revokedAt > REBALANCE_MAX.toNanos()) {
              cancelRevoked();
            }
          }
        } catch (InvalidOffsetException e) {
          positions.repair(client, e);
        } catch (TopicAuthorizationException e) {
          topics.deny(e.unauthorizedTopics(), e);
          applyBackpressure();
        }
      }
      state.workers.drain();
    } finally {
      onPartitionsRevoked(List.copyOf(partitions.keySet()));
      cancelRevoked();
      client.close(COMMIT_TIMEOUT);
    }
  }

  /** Follows the topics that come and go. Returns false while there is none to read. */
  private boolean subscribe() {
    if (topics.check(client)) {
      positions.start.noteMissing(topics.missing());
    }
    Set<String> present = topics.present();
    if (present.isEmpty() && !client.subscription().isEmpty()) {
      client.unsubscribe();
      cancelRevoked();
    } else if (!present.equals(client.subscription())) {
      client.subscribe(present, this);
    }
    if (!topics.areAllReadable()) {
      state.sourceIncomplete();
    }
    if (present.isEmpty()) {
      state.sourceFetched();
    }
    return !present.isEmpty();
  }

  @Override
  public void onPartitionsAssigned(Collection<TopicPartition> assigned) {
    for (TopicPartition name : assigned) {
      Partition kept = revoked.remove(name);
      if (kept != null && kept.next() >= 0) {
        client.seek(name, kept.next());
      }
      partitions.putIfAbsent(name, kept != null ? kept : new Partition());
    }
    cancelRevoked();
    positions.start.decide(client);
    joined = true;
    reportAvailable();
  }

  private void cancelRevoked() {
    revoked.values().forEach(state.scheduler::cancel);
    revoked.clear();
  }

  private void reportAvailable() {
    if (topics.areAllReadable()) {
      state.sourceAvailable();
    }
  }

  /**
   * Does not wait for running handlers: the next owner's claim waits for their transactions, and
   * those without one are cancelled if the next assignment lacks their partition.
   */
  @Override
  public void onPartitionsRevoked(Collection<TopicPartition> names) {
    var offsets = new HashMap<TopicPartition, OffsetAndMetadata>();
    revokedAt = System.nanoTime();
    for (TopicPartition name : names) {
      Partition partition = partitions.remove(name);
      if (partition == null) {
        continue;
      }
      if (topics.missing().contains(name.topic())) {
        // Its offsets would not apply to a new topic of this name.
        state.scheduler.cancel(partition);
        continue;
      }
      revoked.put(name, partition);
      partition.committed = -1;
      if (partition.committable() >= 0 && topics.isReadable(name.topic())) {
        offsets.put(name, positions.start.commitOf(partition.committable()));
      }
    }
    try {
      if (!offsets.isEmpty()) {
        client.commitSync(offsets, COMMIT_TIMEOUT);
      }
    } catch (KafkaException e) {
      state.settings.warn("cannot commit offsets; the inbox will skip the duplicates", e);
    }
  }

  @Override
  public void onPartitionsLost(Collection<TopicPartition> lost) {
    lost.forEach(name -> state.scheduler.cancel(partitions.remove(name)));
    cancelRevoked();
  }

  private void submit(ConsumerRecords<byte[], byte[]> records) {
    if (records.isEmpty()) {
      return;
    }
    var jobs = new ArrayList<Job>(records.count());
    for (TopicPartition name : records.partitions()) {
      Partition partition = partitions.get(name);
      for (ConsumerRecord<byte[], byte[]> record : records.records(name)) {
        Envelope envelope = open(record, state.settings.idHeader());
        partition.add(envelope);
        jobs.add(new Job(envelope, partition, () -> partition.finish(envelope)));
      }
    }
    state.scheduler.submit(jobs);
    state.sourceFetched();
  }

  static Envelope open(ConsumerRecord<byte[], byte[]> record, String idHeader) {
    var headers = new LinkedHashMap<String, byte[]>();
    record.headers().forEach(header -> headers.put(header.key(), header.value()));
    byte[] type = headers.get("content-type");
    byte[] payload = record.value() == null ? new byte[0] : record.value();
    var envelope =
        new Envelope(headers, type == null ? null : Envelope.text(type), payload, "ce_", idHeader);
    envelope.moveTo(record.topic());
    envelope.partition = record.partition();
    envelope.offset = record.offset();
    envelope.key = record.key();
    envelope.tombstone |= record.value() == null;
    if (envelope.tombstone) {
      // A dead letter keeps only this header, and a redrive needs it to send a null value.
      envelope.headers.put(Message.TOMBSTONE, "true");
    }
    if (envelope.id == null) {
      envelope.id = Ids.ofPosition(record.topic(), record.partition(), record.offset());
      envelope.positionTime = record.timestamp();
    }
    if (envelope.time == null) {
      envelope.time =
          record.timestamp() < 0 ? Instant.now() : Instant.ofEpochMilli(record.timestamp());
    }
    return envelope;
  }

  private void applyBackpressure() {
    var full = new ArrayList<TopicPartition>();
    var open = new ArrayList<TopicPartition>();
    int limit = state.settings.maxPending();
    long records = partitions.values().stream().mapToLong(Partition::size).sum();
    long bytes = partitions.values().stream().mapToLong(Partition::bytes).sum();
    partitions.forEach((name, own) -> {
      boolean pauses =
          topics.mustWait(name.topic())
              || exceedsShare(own.size(), records, limit)
              || exceedsShare(own.bytes(), bytes, MAX_BYTES);
      (pauses ? full : open).add(name);
    });
    client.pause(full);
    client.resume(open);
    paused =
        full.stream().anyMatch(name -> topics.isReadable(name.topic()))
            && !state.scheduler.isSuspended();
  }

  /** A hot key pauses only its own partition, until the buffer holds twice its limit. */
  private boolean exceedsShare(long own, long total, long limit) {
    return total >= 2 * limit || total >= limit && own * partitions.size() >= limit;
  }

  /** Returns null if the client has no such metric. */
  private Metric responseCount() {
    return client.metrics().values().stream()
        .filter(metric -> metric.metricName().group().equals("consumer-metrics"))
        .filter(metric -> metric.metricName().name().equals("response-total"))
        .findAny()
        .orElse(null);
  }

  private void detectSilence(Metric responseCount) {
    if (responseCount == null) {
      return;
    }
    Object latest = responseCount.metricValue();
    if (!latest.equals(responses)) {
      responses = latest;
      lastResponse = System.nanoTime();
      silent = false;
      if (joined) {
        reportAvailable();
      }
    } else if (!silent && System.nanoTime() - lastResponse > SILENCE.toNanos()) {
      silent = true;
      state.sourceUnavailable("no response from Kafka for " + SILENCE.toSeconds() + " s");
    }
  }

  private void commitAsync() {
    var offsets = new HashMap<TopicPartition, OffsetAndMetadata>();
    var changed = new ArrayList<Partition>();
    partitions.forEach((name, partition) -> {
      long offset = partition.committable();
      if (offset >= 0 && offset != partition.committed && topics.isReadable(name.topic())) {
        partition.committed = offset;
        offsets.put(name, positions.start.commitOf(offset));
        changed.add(partition);
      }
    });
    if (!offsets.isEmpty()) {
      client.commitAsync(
          offsets,
          (sent, error) -> {
            if (error != null) {
              changed.forEach(partition -> partition.committed = -1);
            }
          });
    }
  }

  private void measureBacklog() {
    long total = 0;
    boolean known = joined && !silent && revoked.isEmpty();
    for (var partition : partitions.entrySet()) {
      if (!topics.isReadable(partition.getKey().topic())) {
        continue;
      }
      OptionalLong unread = client.currentLag(partition.getKey());
      known &= unread.isPresent();
      if (unread.isPresent()) {
        total += Math.max(0, unread.getAsLong()) + partition.getValue().size();
        followPosition(partition.getKey(), partition.getValue());
      }
    }
    state.waiting = known && !partitions.isEmpty() && topics.areAllReadable() ? total : null;
    if (known && total == 0) {
      state.sourceFetched();
    }
  }

  /**
   * Lets the group commit a position that no record led to. Without that, a deleted transaction
   * marker would count as lost, and a loss before the first record would go unnoticed.
   */
  private void followPosition(TopicPartition name, Partition partition) {
    try {
      partition.advance(client.position(name, Duration.ZERO));
    } catch (TimeoutException notValidatedYet) {
      // The next measurement tries again.
    }
  }

  /** The unfinished records of one assignment of a partition, in the order of their offsets. */
  private static final class Partition {
    private final Set<Envelope> unfinished = new LinkedHashSet<>();
    private long bytes;
    private long next = -1;

    /** The offset last sent to the broker. Used only by the polling thread. */
    long committed = -1;

    synchronized void add(Envelope record) {
      unfinished.add(record);
      bytes += record.size();
      next = record.offset + 1;
    }

    /** Returns the offset of the next record to fetch, or -1. */
    synchronized long next() {
      return next;
    }

    synchronized void advance(long position) {
      next = position;
    }

    synchronized void finish(Envelope record) {
      unfinished.remove(record);
      bytes -= record.size();
    }

    /** Returns -1 until the position is known. */
    synchronized long committable() {
      return unfinished.isEmpty() ? next : unfinished.iterator().next().offset;
    }

    synchronized int size() {
      return unfinished.size();
    }

    synchronized long bytes() {
      return bytes;
    }
  }
}

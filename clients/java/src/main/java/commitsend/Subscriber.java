package commitsend;

import java.nio.charset.StandardCharsets;
import java.time.Instant;
import java.util.Base64;
import java.util.HashMap;
import java.util.HashSet;
import java.util.LinkedHashMap;
import java.util.Map;
import java.util.Objects;
import java.util.Set;
import java.util.UUID;

/** A handler that a {@link TestOutbox} delivers to, and what it has received. */
final class Subscriber {
  /** The relay writes these headers from the message's own fields. */
  private static final Set<String> RESERVED =
      Set.of("ce_id", "ce_time", "ce_specversion", "ce_expirytime", "content-type");

  final BatchDeliveryHandler handler;
  final int batchSize;

  /** Null for all topics. */
  final Set<String> topics;

  /** The application's consumer that has this handler, or null. */
  final State consumer;

  final Set<UUID> delivered = new HashSet<>();
  final Map<UUID, Integer> failures = new HashMap<>();

  /** Whether it ends with the test, as all do but the consumers that subscribed themselves. */
  boolean endsWithTest = true;

  Subscriber(BatchDeliveryHandler handler, int batchSize, Set<String> topics, State consumer) {
    this.handler = Objects.requireNonNull(handler, "handler");
    this.batchSize = batchSize;
    this.topics = topics;
    this.consumer = consumer;
  }

  Subscriber(State consumer, Set<String> topics) {
    this(handlerOf(consumer.settings), consumer.settings.batchSize(), topics, consumer);
  }

  /** In a test, an ordinary handler is one that does all its work in the closing transaction. */
  static BatchDeliveryHandler inTransaction(BatchHandler handler) {
    Objects.requireNonNull(handler, "handler");
    return (messages, delivery) -> delivery.transaction(tx -> handler.handle(messages, tx));
  }

  private static BatchDeliveryHandler handlerOf(Settings settings) {
    return settings.transactional()
        ? inTransaction(settings.handler())
        : settings.deliveryHandler();
  }

  boolean awaits(EnqueuedMessage message) {
    return (topics == null || topics.contains(message.topic()))
        && !delivered.contains(message.id())
        && (consumer == null || !consumer.stop.isSet());
  }

  ReceivedMessage receive(TestStore.Row row) {
    EnqueuedMessage message = row.message();
    Envelope envelope = envelope(message, row.time());
    int attempt = failures.getOrDefault(message.id(), 0) + 1;
    return consumer != null
        ? consumer.settings.received(envelope, attempt)
        : new ReceivedMessage(envelope, attempt, message.serializer, message.serializer);
  }

  /** Returns the message as a consumer reads it from Kafka. */
  static Envelope envelope(EnqueuedMessage message, Instant time) {
    var headers = new LinkedHashMap<>(message.headers());
    headers.keySet().removeAll(RESERVED);
    headers.put("ce_id", message.id().toString());
    headers.put("ce_time", time.toString());
    headers.put("content-type", message.contentType());
    if (message.expiresAt() != null) {
      headers.put("ce_expirytime", message.expiresAt().toString());
    }
    var raw = new LinkedHashMap<String, byte[]>();
    headers.forEach((name, value) -> raw.put(name, value.getBytes(StandardCharsets.UTF_8)));
    var envelope = new Envelope(raw, message.contentType(), message.payload(), "ce_", null);
    envelope.moveTo(message.topic());
    if (message.key() != null) {
      envelope.key =
          "base64".equals(headers.get(Message.KEY_ENCODING))
              ? Base64.getDecoder().decode(message.key())
              : message.key().getBytes(StandardCharsets.UTF_8);
    }
    return envelope;
  }
}

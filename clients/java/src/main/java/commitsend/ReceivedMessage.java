package commitsend;

import java.time.Instant;
import java.util.Collections;
import java.util.Map;
import java.util.UUID;

/** A message that an {@link InboxConsumer} passes to its handler. */
public final class ReceivedMessage {
  final Envelope envelope;
  private final int attempt;
  private final JsonSerializer serializer;
  private final JsonSerializer eventSerializer;

  /** Null if a test delivers the message without a consumer. */
  private final Settings consumer;

  ReceivedMessage(
      Envelope envelope, int attempt, JsonSerializer serializer, JsonSerializer eventSerializer) {
    this(envelope, attempt, serializer, eventSerializer, null);
  }

  ReceivedMessage(
      Envelope envelope,
      int attempt,
      JsonSerializer serializer,
      JsonSerializer eventSerializer,
      Settings consumer) {
    this.consumer = consumer;
    this.envelope = envelope;
    this.attempt = attempt;
    this.serializer = serializer;
    this.eventSerializer = eventSerializer;
  }

  /** Returns the id by which the inbox detects duplicates. */
  public UUID id() {
    return envelope.id;
  }

  /** Returns the topic. */
  public String topic() {
    return envelope.topic;
  }

  /** Returns the event type: the header {@code ce_type}, or else the topic. */
  public String type() {
    return Message.typeOf(envelope.headers, envelope.topic);
  }

  /** Returns a copy of the key, or null. */
  public byte[] key() {
    return envelope.key == null ? null : envelope.key.clone();
  }

  /** Returns the key as UTF-8 text, or null. */
  public String keyText() {
    return envelope.key == null ? null : Envelope.text(envelope.key);
  }

  /** Returns a copy of the payload. It is empty for a tombstone. */
  public byte[] payload() {
    return envelope.payload.clone();
  }

  /**
   * Deserializes the payload.
   *
   * @throws PermanentException if the payload is not valid JSON for {@code type}
   */
  public <T> T json(Class<T> type) {
    T value;
    try {
      value = serializer.deserialize(envelope.payload, type);
    } catch (RuntimeException e) {
      throw new PermanentException(
          "the payload is not valid JSON for " + type.getName() + ": " + e.getMessage(), e);
    }
    return checked(value, serializer);
  }

  private <T> T checked(T value, JsonSerializer reader) {
    if (consumer != null) {
      consumer.numbers().check(this, value, reader, consumer);
    }
    return value;
  }

  /** Reads the payload for a typed handler, as the inverse of {@link Message#of}. */
  <T> T event(Class<T> type) {
    if (type == byte[].class) {
      return type.cast(payload());
    }
    if (type == String.class && (contentType() == null || !contentType().contains("json"))) {
      return type.cast(Envelope.text(envelope.payload));
    }
    return checked(eventSerializer.deserializeEvent(envelope.payload, type), eventSerializer);
  }

  /** Returns the media type, or null. */
  public String contentType() {
    return envelope.contentType;
  }

  /** Returns the headers as text, without the envelope's. Invalid UTF-8 is replaced. */
  public Map<String, String> headers() {
    return Collections.unmodifiableMap(envelope.headers);
  }

  /** Returns a header's bytes as the broker delivered them, or null. */
  public byte[] rawHeader(String name) {
    byte[] value = envelope.rawHeaders.get(name);
    return value == null ? null : value.clone();
  }

  /** Returns the enqueue time, or else the broker's timestamp, or else the time of receipt. */
  public Instant time() {
    return envelope.time;
  }

  /** Returns the number of this attempt, starting at 1. */
  public int attempt() {
    return attempt;
  }

  /** Returns whether the message marks its key as deleted. */
  public boolean isTombstone() {
    return envelope.tombstone;
  }

  @Override
  public String toString() {
    return "message " + envelope.id + " of topic " + envelope.topic;
  }
}

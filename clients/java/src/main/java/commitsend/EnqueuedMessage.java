package commitsend;

import commitsend.MySqlEnqueue.Encoded;
import java.nio.charset.StandardCharsets;
import java.sql.ResultSet;
import java.sql.SQLException;
import java.time.Duration;
import java.time.Instant;
import java.time.OffsetDateTime;
import java.time.temporal.ChronoUnit;
import java.util.Collections;
import java.util.LinkedHashMap;
import java.util.Map;
import java.util.Objects;
import java.util.UUID;

/** A message as the outbox stores it, returned by {@link OutboxRecorder} and {@link TestOutbox}. */
public final class EnqueuedMessage {
  private final UUID id;
  private final String topic;
  private final String key;
  private final byte[] payload;
  private final String contentType;
  private final Map<String, String> headers = new LinkedHashMap<>();
  private final Instant deliverAfter;
  private final Instant expiresAt;
  final JsonSerializer serializer;

  EnqueuedMessage(ResultSet row, boolean mysql, JsonSerializer serializer) throws SQLException {
    this.serializer = serializer;
    payload = row.getBytes("payload");
    if (mysql) {
      id = Ids.parse(row.getString("id"));
      topic = text(row, "topic", null);
      key = text(row, "message_key", null);
      contentType = text(row, "content_type", Message.JSON);
      deliverAfter = time(row.getString("deliver_after"));
      expiresAt = time(row.getString("expires_at"));
      JsonValue.parse(text(row, "headers", "{}"))
          .members()
          .forEach((name, value) -> headers.put(name, value.text()));
      return;
    }
    id = row.getObject("id", UUID.class);
    topic = row.getString("topic");
    key = row.getString("key");
    contentType = Objects.requireNonNullElse(row.getString("content_type"), Message.JSON);
    deliverAfter = instant(row.getObject("deliver_after", OffsetDateTime.class));
    expiresAt = instant(row.getObject("expires_at", OffsetDateTime.class));
    for (Object header : (Object[]) row.getArray("headers").getArray()) {
      String[] pair = (String[]) header;
      headers.put(pair[0], pair[1]);
    }
  }

  /** Creates what the database would store at the time {@code now}. */
  EnqueuedMessage(Encoded encoded, Instant now, JsonSerializer serializer) {
    Message message = encoded.message();
    this.serializer = serializer;
    id = MySqlEnqueue.id(message);
    topic = message.topic;
    key = message.key;
    payload = encoded.payload().clone();
    contentType = message.contentType;
    headers.putAll(encoded.headers());
    deliverAfter = resolve(message.deliverAfter, now, message.delay);
    expiresAt = resolve(message.expiresAt, now, message.expiresIn);
  }

  /** Returns the message that a relay enqueues when it fires this timer. */
  Message fired(boolean recurs, Instant now) {
    Message message = Message.of(topic, payload).contentType(contentType).headers(headers);
    message.key = key;
    return recurs
        ? message.header(TestStore.OCCURRENCE, now.truncatedTo(ChronoUnit.SECONDS).toString())
        : message.id(id);
  }

  /** Returns a copy of this timer's message that shows when it is due. */
  EnqueuedMessage dueAt(Instant time) {
    var encoded = new Encoded(fired(false, time).deliverAfter(time), payload, headers);
    return new EnqueuedMessage(encoded, time, serializer);
  }

  private static String text(ResultSet row, String column, String fallback) throws SQLException {
    byte[] bytes = row.getBytes(column);
    return bytes == null ? fallback : new String(bytes, StandardCharsets.UTF_8);
  }

  private static Instant time(String text) {
    return text == null ? null : OffsetDateTime.parse(text).toInstant();
  }

  private static Instant instant(OffsetDateTime time) {
    return time == null ? null : time.toInstant();
  }

  private static Instant resolve(Instant absolute, Instant now, Duration relative) {
    return relative == null ? absolute : now.plus(relative);
  }

  /** Returns the message id. */
  public UUID id() {
    return id;
  }

  /** Returns the topic. */
  public String topic() {
    return topic;
  }

  /** Returns the event type: the header {@code ce_type}, or else the topic. */
  public String type() {
    return Message.typeOf(headers, topic);
  }

  /** Returns the key, or null. A binary key is returned as base64. */
  public String key() {
    return key;
  }

  /** Returns a copy of the payload. */
  public byte[] payload() {
    return payload.clone();
  }

  /** Deserializes the payload. */
  public <T> T json(Class<T> type) {
    return serializer.deserialize(payload, type);
  }

  /** Returns the media type. */
  public String contentType() {
    return contentType;
  }

  /** Returns the headers. */
  public Map<String, String> headers() {
    return Collections.unmodifiableMap(headers);
  }

  /** Returns the earliest delivery time, or null. */
  public Instant deliverAfter() {
    return deliverAfter;
  }

  /** Returns the expiry time, or null. */
  public Instant expiresAt() {
    return expiresAt;
  }

  @Override
  public String toString() {
    return topic + " key=" + key + " " + new String(payload, StandardCharsets.UTF_8);
  }
}

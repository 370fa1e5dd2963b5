package commitsend;

import java.nio.charset.StandardCharsets;
import java.sql.ResultSet;
import java.sql.SQLException;
import java.time.Instant;
import java.time.OffsetDateTime;
import java.util.Collections;
import java.util.LinkedHashMap;
import java.util.Map;
import java.util.Objects;
import java.util.UUID;

/** A message as the outbox stores it, returned by {@link OutboxRecorder}. */
public final class EnqueuedMessage {
  private final UUID id;
  private final String topic;
  private final String key;
  private final byte[] payload;
  private final String contentType;
  private final Map<String, String> headers = new LinkedHashMap<>();
  private final OffsetDateTime deliverAfter;
  private final OffsetDateTime expiresAt;
  private final JsonSerializer serializer;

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
    deliverAfter = row.getObject("deliver_after", OffsetDateTime.class);
    expiresAt = row.getObject("expires_at", OffsetDateTime.class);
    for (Object header : (Object[]) row.getArray("headers").getArray()) {
      String[] pair = (String[]) header;
      headers.put(pair[0], pair[1]);
    }
  }

  private static String text(ResultSet row, String column, String fallback) throws SQLException {
    byte[] bytes = row.getBytes(column);
    return bytes == null ? fallback : new String(bytes, StandardCharsets.UTF_8);
  }

  private static OffsetDateTime time(String text) {
    return text == null ? null : OffsetDateTime.parse(text);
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
    return deliverAfter == null ? null : deliverAfter.toInstant();
  }

  /** Returns the expiry time, or null. */
  public Instant expiresAt() {
    return expiresAt == null ? null : expiresAt.toInstant();
  }

  @Override
  public String toString() {
    return topic + " key=" + key + " " + new String(payload, StandardCharsets.UTF_8);
  }
}

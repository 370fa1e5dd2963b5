package commitsend;

import java.nio.charset.StandardCharsets;
import java.time.Instant;
import java.time.OffsetDateTime;
import java.time.format.DateTimeParseException;
import java.util.Base64;
import java.util.LinkedHashMap;
import java.util.Map;
import java.util.UUID;

/**
 * A broker message without its CloudEvents envelope, in binary or structured format. The source
 * completes the fields from what the broker provides. After that, only an id that was derived from
 * a position may change.
 */
final class Envelope {
  private static final Instant LATEST = Instant.parse("9999-12-31T00:00:00Z");

  final Map<String, byte[]> rawHeaders;
  final Map<String, String> headers = new LinkedHashMap<>();
  UUID id;
  String topic;
  byte[] key;
  byte[] payload;
  String contentType;
  Instant time;
  boolean tombstone;
  int partition;
  long offset;

  /** The record's timestamp while its id needs {@code inbox_identify}, and otherwise negative. */
  long positionTime = -1;

  /** The type was dropped from the headers, because it repeats the envelope's topic. */
  private boolean typeIsTopic;

  /** {@code prefix} marks attributes in this broker's headers. {@code idHeader} may be null. */
  Envelope(
      Map<String, byte[]> raw, String contentType, byte[] payload, String prefix, String idHeader) {
    this.rawHeaders = raw;
    this.contentType = contentType;
    this.payload = payload;
    raw.forEach((name, value) -> {
      if (name.startsWith(prefix)) {
        setAttribute(name.substring(prefix.length()), text(value));
      } else if (!name.equals("content-type")) {
        headers.put(name, text(value));
      }
    });
    if (contentType != null && contentType.startsWith("application/cloudevents+json")) {
      openDocument();
    }
    typeIsTopic = headers.remove(Message.TYPE, topic);
    headers.remove("ce_source", "outbox");
    UUID named = idHeader == null ? null : Ids.ofHeader(raw.get(idHeader));
    id = named != null ? named : id;
    tombstone = this.payload.length == 0 && "true".equals(headers.get(Message.TOMBSTONE));
  }

  /** Replaces the envelope's topic with the broker's, and keeps the type if they differ. */
  void moveTo(String brokerTopic) {
    if (typeIsTopic && !brokerTopic.equals(topic)) {
      headers.put(Message.TYPE, topic);
      typeIsTopic = false;
    }
    topic = brokerTopic;
  }

  static String text(byte[] value) {
    return value == null ? "" : new String(value, StandardCharsets.UTF_8);
  }

  /** Returns the time, limited to the range that every database and language can store. */
  Instant boundedTime() {
    return time.isBefore(Instant.EPOCH) ? Instant.EPOCH : time.isAfter(LATEST) ? LATEST : time;
  }

  /** Returns the approximate memory use in bytes. */
  long size() {
    long size = payload.length + (key == null ? 0 : key.length);
    for (var header : rawHeaders.entrySet()) {
      byte[] value = header.getValue();
      size += 100 + header.getKey().length() + (value == null ? 0 : 2L * value.length);
    }
    return size;
  }

  private void setAttribute(String name, String value) {
    switch (name) {
      case "id" -> {
        UUID parsed = Ids.ofText(value);
        if (parsed == null) {
          headers.put("ce_id", value);
        } else if (id == null) {
          id = parsed;
        }
      }
      case "time" -> {
        try {
          time = OffsetDateTime.parse(value).toInstant();
        } catch (DateTimeParseException e) {
          headers.put("ce_time", value);
        }
      }
      case "topic" -> topic = value;
      case "partitionkey" -> key = value.getBytes(StandardCharsets.UTF_8);
      case "specversion" -> {}
      default -> headers.put("ce_" + name, value);
    }
  }

  /** An unreadable document stays the payload, so the handler or the dead letter shows it. */
  private void openDocument() {
    var attributes = new LinkedHashMap<String, String>();
    byte[] data = null;
    try {
      for (var member : JsonValue.parse(payload).members().entrySet()) {
        JsonValue value = member.getValue();
        if (value.isNull()) {
          continue;
        }
        if (member.getKey().equals("data")) {
          data = value.bytes();
        } else {
          attributes.put(member.getKey(), value.text());
        }
      }
      String base64 = attributes.remove("data_base64");
      if (data == null) {
        data = base64 == null ? new byte[0] : Base64.getDecoder().decode(base64);
      }
    } catch (RuntimeException e) {
      return;
    }
    payload = data;
    contentType = attributes.remove("datacontenttype");
    attributes.forEach(this::setAttribute);
  }
}

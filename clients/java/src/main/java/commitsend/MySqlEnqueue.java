package commitsend;

import java.sql.Connection;
import java.sql.SQLException;
import java.time.Duration;
import java.time.Instant;
import java.time.temporal.ChronoUnit;
import java.util.Base64;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.UUID;

/** Enqueues on MySQL and MariaDB. The procedures take absolute times and return no ids. */
final class MySqlEnqueue {
  private static final String CLOCK =
      "select timestampdiff(microsecond, '1970-01-01', utc_timestamp(6))";

  /** A message with its serialized payload, and its headers including the trace context. */
  record Encoded(Message message, byte[] payload, Map<String, String> headers) {}

  private MySqlEnqueue() {}

  static List<UUID> enqueue(Connection tx, List<Encoded> batch) throws SQLException {
    List<Message> messages = batch.stream().map(Encoded::message).toList();
    List<UUID> ids = messages.stream().map(m -> m.id != null ? m.id : Ids.version7()).toList();
    Instant now =
        messages.stream().anyMatch(m -> m.delay != null || m.expiresIn != null) ? now(tx) : null;
    if (batch.size() > 1) {
      MySql.call(tx, "enqueue_many", document(batch, ids, now));
      return ids;
    }
    Encoded only = batch.get(0);
    Message message = only.message();
    MySql.call(
        tx,
        "enqueue_bytes",
        message.topic,
        only.payload(),
        message.contentType,
        message.key,
        only.headers().isEmpty() ? null : Json.object(only.headers()),
        time(message.deliverAfter, now, message.delay),
        time(message.expiresAt, now, message.expiresIn),
        ids.get(0));
    return ids;
  }

  private static String document(List<Encoded> batch, List<UUID> ids, Instant now) {
    return Json.write(
        json -> {
          json.writeStartArray();
          for (int i = 0; i < batch.size(); i++) {
            Encoded each = batch.get(i);
            Message message = each.message();
            json.writeStartObject()
                .writeStringProperty("topic", message.topic)
                .writeStringProperty(
                    "payload_base64", Base64.getEncoder().encodeToString(each.payload()))
                .writeStringProperty("content_type", message.contentType)
                .writeStringProperty("key", message.key)
                .writeStringProperty(
                    "deliver_after", time(message.deliverAfter, now, message.delay))
                .writeStringProperty("expires_at", time(message.expiresAt, now, message.expiresIn))
                .writeStringProperty("id", ids.get(i).toString());
            if (!each.headers().isEmpty()) {
              json.writeName("headers").writeRawValue(Json.object(each.headers()));
            }
            json.writeEndObject();
          }
          json.writeEndArray();
        });
  }

  private static Instant now(Connection tx) throws SQLException {
    long micros = MySql.query(tx, CLOCK, "outbox_writer", row -> row.next() ? row.getLong(1) : 0L);
    return Instant.EPOCH.plus(micros, ChronoUnit.MICROS);
  }

  private static String time(Instant absolute, Instant now, Duration relative) {
    return Objects.toString(relative == null ? absolute : now.plus(relative), null);
  }
}

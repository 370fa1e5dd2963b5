package commitsend;

import java.sql.Connection;
import java.sql.SQLException;
import java.time.Duration;
import java.time.Instant;
import java.time.temporal.ChronoUnit;
import java.util.ArrayList;
import java.util.Base64;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.UUID;

/** Enqueues on MySQL and MariaDB. The procedures take absolute times and return no ids. */
final class MySqlEnqueue {
  static final String CLOCK = "select timestampdiff(microsecond, '1970-01-01', utc_timestamp(6))";

  /** A message with its serialized payload, and its headers including the trace context. */
  record Encoded(Message message, byte[] payload, Map<String, String> headers) {
    /** Returns null for no headers, which spares the procedure their validation. */
    String headersOrNull() {
      return headers.isEmpty() ? null : Json.write(headers);
    }
  }

  private MySqlEnqueue() {}

  static List<UUID> enqueue(Connection tx, List<Encoded> batch) throws SQLException {
    List<UUID> ids = batch.stream().map(each -> id(each.message())).toList();
    if (batch.size() > 1) {
      MySql.call(tx, "enqueue_many", document(batch, ids, now(tx, batch)));
    } else {
      MySql.call(tx, "enqueue_bytes", arguments(tx, batch.get(0), ids.get(0)));
    }
    return ids;
  }

  static UUID id(Message message) {
    return message.id != null ? message.id : Ids.version7();
  }

  /** Returns the arguments of {@code outbox_enqueue_bytes}. */
  static Object[] arguments(Connection tx, Encoded encoded, UUID id) throws SQLException {
    Message message = encoded.message();
    Instant now = now(tx, List.of(encoded));
    return new Object[] {
      message.topic,
      encoded.payload(),
      message.contentType,
      message.key,
      encoded.headersOrNull(),
      time(message.deliverAfter, now, message.delay),
      time(message.expiresAt, now, message.expiresIn),
      id
    };
  }

  private static String document(List<Encoded> batch, List<UUID> ids, Instant now) {
    var document = new ArrayList<Map<String, Object>>();
    for (int i = 0; i < batch.size(); i++) {
      Encoded each = batch.get(i);
      Message message = each.message();
      var json = new LinkedHashMap<String, Object>();
      json.put("topic", message.topic);
      json.put("payload_base64", Base64.getEncoder().encodeToString(each.payload()));
      json.put("content_type", message.contentType);
      json.put("key", message.key);
      json.put("deliver_after", time(message.deliverAfter, now, message.delay));
      json.put("expires_at", time(message.expiresAt, now, message.expiresIn));
      json.put("id", ids.get(i).toString());
      if (!each.headers().isEmpty()) {
        json.put("headers", each.headers());
      }
      document.add(json);
    }
    return Json.write(document);
  }

  /** Returns the server's time, or null if no message has a relative time. */
  private static Instant now(Connection tx, List<Encoded> batch) throws SQLException {
    if (batch.stream()
        .map(Encoded::message)
        .allMatch(m -> m.delay == null && m.expiresIn == null)) {
      return null;
    }
    long micros = MySql.query(tx, CLOCK, "outbox_writer", row -> row.next() ? row.getLong(1) : 0L);
    return Instant.EPOCH.plus(micros, ChronoUnit.MICROS);
  }

  private static String time(Instant absolute, Instant now, Duration relative) {
    return Objects.toString(relative == null ? absolute : now.plus(relative), null);
  }
}

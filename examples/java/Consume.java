// Adds each order to its customer's account exactly once, from Java.
//
//     mvn dependency:copy-dependencies -DoutputDirectory=lib
//     psql postgres://owner@localhost/shop -f ../consumer.sql
//     DATABASE_URL='jdbc:postgresql://localhost/shop?user=billing' BROKER=localhost:9092 java -cp 'lib/*' Consume.java
//
// The message's id and its effect are committed together. Whatever ends this program, the record is delivered again, and
// outbox.accept says whether it was applied. So it ends when its database is away, for its supervisor to start it again.

import com.fasterxml.jackson.core.JsonProcessingException;
import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import java.nio.charset.StandardCharsets;
import java.sql.Connection;
import java.sql.DriverManager;
import java.sql.PreparedStatement;
import java.sql.SQLException;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.TreeMap;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.common.errors.WakeupException;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;

public final class Consume {
  static final String NAME = "billing"; // in the inbox, and as a group of the broker
  static final int ATTEMPTS = 5; // then a record becomes a dead letter, and the next one has its turn
  static final String REMEMBERED = "14 days"; // must be longer than the broker keeps records
  static final ObjectMapper JSON = new ObjectMapper();

  /** The effect. What is written through db counts once; a mail or a call might be repeated. */
  static void apply(Connection db, JsonNode order) throws SQLException {
    try (PreparedStatement add = db.prepareStatement(
        "insert into account as a values (?, 1, ?) on conflict (customer) do update"
            + " set orders = a.orders + 1, total_cents = a.total_cents + excluded.total_cents")) {
      add.setString(1, order.required("customer").asText());
      add.setLong(2, order.required("amount_cents").asLong());
      add.executeUpdate();
    }
  }

  static void applyOnce(Connection db, String id, byte[] payload) throws Exception {
    try (PreparedStatement accept = db.prepareStatement("select outbox.accept(?, ?::uuid)")) {
      accept.setString(1, NAME);
      accept.setString(2, id);
      var accepted = accept.executeQuery();
      accepted.next();
      if (accepted.getBoolean(1)) {
        apply(db, JSON.readTree(payload));
      }
      db.commit();
    } catch (Exception error) {
      db.rollback(); // When even that fails the database is away, and the program ends.
      throw error;
    }
  }

  static void handle(Connection db, ConsumerRecord<byte[], byte[]> record) throws Exception {
    Map<String, String> headers = new TreeMap<>();
    // A header can be null or hold any bytes, but PostgreSQL stores no NUL.
    record.headers().forEach(h -> headers.put(h.key().replace('\0', '\ufffd'),
        h.value() == null ? "" : new String(h.value(), StandardCharsets.UTF_8).replace('\0', '\ufffd')));
    for (int attempt = 1; ; attempt++) {
      try {
        if (!"order.placed".equals(headers.get("ce_type"))) {
          throw new IllegalArgumentException("no handler for event type " + headers.get("ce_type"));
        }
        applyOnce(db, headers.get("ce_id"), record.value());
        return;
      } catch (Exception error) {
        if (!db.isValid(5)) {
          throw error; // The record is not to blame.
        }
        System.err.printf("offset %d, attempt %d: %s%n", record.offset(), attempt, error);
        if (attempt == ATTEMPTS || isPermanent(error)) {
          giveUp(db, record, headers, attempt, error);
          return;
        }
        Thread.sleep(100L << (2 * attempt));
      }
    }
  }

  /** The same would happen again to what cannot be read (22 and 23: the database refuses the data). */
  static boolean isPermanent(Exception error) {
    return error instanceof JsonProcessingException
        || error instanceof IllegalArgumentException
        || error instanceof SQLException refused && refused.getSQLState().matches("2[23].*");
  }

  /** Keeps the record for `outbox dead letters`, which can put it back. */
  static void giveUp(Connection db, ConsumerRecord<byte[], byte[]> record, Map<String, String> headers,
      int attempts, Exception why) throws Exception {
    Map<String, String> own = new TreeMap<>(headers);
    own.keySet().removeIf(name -> name.matches("ce_(?!type$).*|content-type"));
    List<Object> values = new java.util.ArrayList<>();
    values.add(NAME);
    values.add(headers.get("ce_id"));
    values.add(record.topic());
    values.add(record.partition());
    values.add(record.offset());
    values.add(record.key());
    values.add(record.value() == null ? new byte[0] : record.value());
    values.add(headers.get("content-type"));
    values.add(JSON.writeValueAsString(own));
    values.add(attempts);
    values.add(why.toString().replace("\0", "")); // It may cite the payload, and PostgreSQL's text holds no NUL.
    try (PreparedStatement keep = db.prepareStatement(
        "insert into outbox.inbox_dead (consumer, message_id, topic, partition, \"offset\", key, payload,"
            + " content_type, headers, attempts, error) values (?,"
            + " substring(?::text from '^[0-9a-fA-F]{8}(?:-[0-9a-fA-F]{4}){3}-[0-9a-fA-F]{12}$')::uuid,"
            + " ?, ?, ?, ?, ?, ?, ?::jsonb, ?, ?)"
            + " on conflict on constraint inbox_dead_record do update"
            + " set attempts = excluded.attempts, error = excluded.error, dead_at = now()")) {
      for (int i = 0; i < values.size(); i++) {
        keep.setObject(i + 1, values.get(i));
      }
      keep.executeUpdate();
      db.commit();
    }
  }

  static void forgetOldIds(Connection db) throws SQLException {
    try (PreparedStatement forget = db.prepareStatement(
        "delete from outbox.inbox where consumer = ? and accepted_at < now() - ?::interval")) {
      forget.setString(1, NAME);
      forget.setString(2, REMEMBERED);
      forget.executeUpdate();
      db.commit();
    }
  }

  public static void main(String[] args) throws Exception {
    Map<String, Object> settings = Map.of(
        "bootstrap.servers", System.getenv("BROKER"),
        "group.id", NAME,
        "auto.offset.reset", "earliest",
        "session.timeout.ms", 10_000, // then others go on for one that has crashed
        "enable.auto.commit", false,
        "max.poll.records", 8); // all of them with all of their attempts, within max.poll.interval.ms (5 minutes)
    var bytes = new ByteArrayDeserializer();
    try (Connection db = DriverManager.getConnection(System.getenv("DATABASE_URL"));
        var consumer = new KafkaConsumer<>(settings, bytes, bytes)) {
      db.setAutoCommit(false);
      Thread main = Thread.currentThread();
      Runtime.getRuntime().addShutdownHook(new Thread(() -> {
        consumer.wakeup();
        try {
          main.join();
        } catch (InterruptedException ignored) {
        }
      }));
      consumer.subscribe(List.of("orders"));
      long pruneAt = 0;
      while (true) {
        if (System.currentTimeMillis() >= pruneAt) {
          forgetOldIds(db);
          pruneAt = System.currentTimeMillis() + 3_600_000;
        }
        for (var record : consumer.poll(Duration.ofSeconds(1))) {
          handle(db, record);
        }
        consumer.commitSync(); // Of what was handled, and no more.
      }
    } catch (WakeupException stopped) {
      // SIGTERM.
    }
  }
}

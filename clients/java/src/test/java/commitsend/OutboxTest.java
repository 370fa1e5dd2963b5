package commitsend;

import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertInstanceOf;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import io.opentelemetry.api.trace.Span;
import io.opentelemetry.api.trace.SpanContext;
import io.opentelemetry.api.trace.TraceFlags;
import io.opentelemetry.api.trace.TraceState;
import java.nio.charset.StandardCharsets;
import java.sql.Connection;
import java.sql.SQLException;
import java.sql.Timestamp;
import java.time.Duration;
import java.time.Instant;
import java.util.List;
import java.util.Map;
import java.util.UUID;
import org.flywaydb.core.Flyway;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.function.Executable;
import org.postgresql.util.PSQLException;

class OutboxTest {
  record Order(long id, Instant at) {}

  private final Outbox outbox = new Outbox();
  private Connection tx;
  private OutboxRecorder recorder;

  @BeforeEach
  void begin() throws SQLException {
    tx = Database.SHARED.begin();
    recorder = OutboxRecorder.start(outbox, tx);
  }

  @AfterEach
  void rollBack() throws SQLException {
    tx.close();
  }

  @Test
  void messageCommitsOrRollsBackWithTheTransaction() throws SQLException {
    outbox.enqueue(tx, "rolled.back", 1);
    assertEquals(1, recorder.messages().size());
    tx.rollback();
    var order = new Order(42, Instant.EPOCH);
    UUID id = outbox.enqueue(tx, "orders", order);
    tx.commit();
    assertEquals(List.of(id), recorder.messages().stream().map(EnqueuedMessage::id).toList());
    assertEquals(order, recorder.messages().get(0).json(Order.class));
    assertEquals(List.of(), OutboxRecorder.start(outbox, tx).messages());
  }

  @Test
  void singleAndBatchStoreTheSameFields() throws SQLException {
    UUID id = new UUID(1, 2);
    Instant later = Instant.parse("2999-01-01T00:00:00.123456Z");
    String odd = "\"NULL\", {\\'é?";
    var messages =
        List.of(
            Message.of("t", new Order(1, Instant.EPOCH)).key(7).header("h", odd).id(id),
            Message.of("t", odd).key(odd).deliverAfter(later).expiresAt(later.plusSeconds(1)),
            Message.rawJson("t", "{\"b\": 1,  \"a\": 2}").key(id),
            Message.of("t", new byte[] {0, -1}).key(new byte[] {-1}),
            Message.tombstone("t").key("k"),
            Message.of("t", 1).delay(Duration.ofHours(1)).expiresIn(Duration.ofHours(3)));
    List<UUID> ids = outbox.enqueueMany(tx, messages);
    assertEquals(ids, recorder.messages().stream().map(EnqueuedMessage::id).toList());
    for (Message message : messages) {
      outbox.enqueue(tx, message);
    }
    for (var m : List.of(recorder.messages().subList(0, 6), recorder.messages().subList(6, 12))) {
      assertEquals("t key=7 {\"id\":1,\"at\":\"1970-01-01T00:00:00Z\"}", m.get(0).toString());
      assertEquals("application/json", m.get(0).contentType());
      assertEquals(Map.of("h", odd), m.get(0).headers());
      assertEquals(id, m.get(0).id());
      assertNull(m.get(0).deliverAfter());
      assertEquals("t key=" + odd + " " + odd, m.get(1).toString());
      assertEquals("text/plain; charset=utf-8", m.get(1).contentType());
      assertEquals(later, m.get(1).deliverAfter());
      assertEquals(later.plusSeconds(1), m.get(1).expiresAt());
      assertEquals("t key=" + id + " {\"b\": 1,  \"a\": 2}", m.get(2).toString());
      assertEquals("application/json", m.get(2).contentType());
      assertArrayEquals(new byte[] {0, -1}, m.get(3).payload());
      assertEquals("application/octet-stream", m.get(3).contentType());
      assertEquals("/w==", m.get(3).key());
      assertEquals(Map.of("outbox-key-encoding", "base64"), m.get(3).headers());
      assertEquals(Map.of("outbox-tombstone", "true"), m.get(4).headers());
      assertEquals(0, m.get(4).payload().length);
      assertEquals(1, hoursUntil(m.get(5).deliverAfter()));
      assertEquals(3, hoursUntil(m.get(5).expiresAt()));
    }
    assertEquals(List.of(), outbox.enqueueMany(tx, List.of()));
  }

  private static long hoursUntil(Instant time) {
    return Math.round(Duration.between(Instant.now(), time).toMinutes() / 60.0);
  }

  @Test
  void badInputIsRejectedAndLeavesTheTransactionUsable() throws SQLException {
    var jackson2 = new Jackson2Serializer(new com.fasterxml.jackson.databind.ObjectMapper());
    for (Outbox each : List.of(outbox, outbox.withSerializer(jackson2))) {
      for (Object payload :
          List.of(Map.of("n", Double.NaN), new double[] {Double.NaN}, Float.NaN)) {
        assertRejected("NaN", () -> each.enqueue(tx, "t", payload));
      }
    }
    assertRejected("NUL", () -> Message.of("t", 1).key("a\0"));
    assertRejected("surrogate", () -> Message.of("t", 1).header("h", "\ud800"));
    assertRejected("surrogate", () -> Message.of("t", "\ud800"));
    assertRejected("negative", () -> Message.of("t", 1).delay(Duration.ofSeconds(-1)));
    assertRejected("needs a key", () -> outbox.enqueue(tx, Message.tombstone("t")));
    assertRejected("is a Message", () -> outbox.enqueue(tx, "t", Message.of("t", 1)));
    assertEquals(List.of(), recorder.messages());
  }

  @Test
  void timestampKeepsItsMicrosecondsOnlyInPortableJson() throws SQLException {
    var payload = List.of(Timestamp.from(Instant.ofEpochSecond(0, 1_002_000)));
    outbox.enqueue(tx, "t", payload);
    outbox.withSerializer(new PortableJson()).enqueue(tx, "t", payload);
    assertEquals(
        List.of("[\"1970-01-01T00:00:00.001Z\"]", "[\"1970-01-01T00:00:00.001002Z\"]"),
        recorder.messages().stream()
            .map(each -> new String(each.payload(), StandardCharsets.UTF_8))
            .toList());
  }

  private static void assertRejected(String cause, Executable call) {
    String message = assertThrows(IllegalArgumentException.class, call).getMessage();
    assertTrue(message.contains(cause), message);
  }

  @Test
  void autoCommitIsRejectedUnlessAllowed() throws SQLException {
    tx.setAutoCommit(true);
    assertThrows(NoTransactionException.class, () -> outbox.enqueue(tx, "t", 1));
    assertThrows(NoTransactionException.class, () -> outbox.enqueueMany(tx, List.of()));
    outbox.withoutTransactionCheck().enqueue(tx, "t", 1);
    assertEquals(1, recorder.messages().size());
  }

  @Test
  void onlySetupErrorsGetAHint() throws SQLException {
    Outbox missing = outbox.withSchema("no\"such?");
    var error = assertThrows(SQLException.class, () -> missing.enqueue(tx, "t", 1));
    assertEquals("3F000", error.getSQLState());
    assertTrue(error.getMessage().contains("Hint: run `outbox init`"));
    assertInstanceOf(PSQLException.class, error.getCause());
    tx.rollback();
    Database.execute(tx, "set local role outbox_reader");
    error = assertThrows(SQLException.class, () -> outbox.enqueue(tx, "t", 1));
    assertTrue(error.getMessage().contains("grant outbox_writer to ROLE"));
    tx.rollback();
    Database.execute(tx, "set local role outbox_writer");
    outbox.enqueueMany(tx, List.of(Message.of("t", 1)));
    error = assertThrows(PSQLException.class, () -> outbox.enqueue(tx, "bad topic", 1));
    assertEquals("22023", error.getSQLState());
  }

  @Test
  void traceContextIsAddedUnlessTheCallerSetIt() throws SQLException {
    var state = TraceState.builder().put("k", "v").build();
    var span = SpanContext.create("a".repeat(32), "b".repeat(16), TraceFlags.getSampled(), state);
    var scope = Span.wrap(span).makeCurrent();
    try (scope) {
      outbox.enqueue(tx, "t", 1);
      outbox.enqueue(tx, Message.of("t", 1).header("traceparent", "mine"));
    }
    String parent = "00-" + span.getTraceId() + "-" + span.getSpanId() + "-01";
    assertEquals(
        List.of(Map.of("traceparent", parent, "tracestate", "k=v"), Map.of("traceparent", "mine")),
        recorder.messages().stream().map(EnqueuedMessage::headers).toList());
  }

  @Test
  void flywayInstallsTheSchemaAndLeavesACurrentOneAlone() throws SQLException {
    var database = new Database();
    var flyway = Flyway.configure().dataSource(database.pool).locations("commitsend/flyway");
    assertEquals(1, flyway.load().migrate().migrationsExecuted);
    assertEquals(0, flyway.load().migrate().migrationsExecuted);
    try (Connection fresh = database.begin()) {
      outbox.enqueue(fresh, "t", "kept".getBytes(StandardCharsets.UTF_8));
      Database.execute(fresh, "drop table flyway_schema_history");
      fresh.commit();
    }
    assertEquals(1, flyway.load().migrate().migrationsExecuted);
    assertEquals(List.of("t"), database.column("select topic from outbox.message"));
  }
}

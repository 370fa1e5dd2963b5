package commitsend;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNotEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import io.opentelemetry.api.trace.Span;
import java.sql.Connection;
import java.sql.SQLException;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.UUID;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.atomic.AtomicInteger;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;

class InboxConsumerTest {
  private final Database database = Database.SHARED;
  private final String name = Database.unique();
  private final Inbox inbox = new Inbox(name, database.pool);
  private final MemorySource source = new MemorySource();
  private final InboxConsumer.Builder builder = source.builder(inbox);
  private InboxConsumer consumer;

  @AfterEach
  void close() {
    consumer.close();
  }

  private void apply(ReceivedMessage message, Connection tx) throws SQLException {
    Database.addEffect(tx, name, Envelope.text(message.payload()));
  }

  private List<String> dead(String columns) throws SQLException {
    String sql = "select " + columns + " from outbox.inbox_dead where consumer = ? order by id";
    return database.column(sql, name);
  }

  @Test
  void retryDelaysOnlyItsOwnKeyAndShutdownAbandonsIt() throws SQLException {
    builder.workers(1).backoff(Duration.ofHours(1), Duration.ofHours(1));
    consumer =
        builder.start(
            (message, tx) -> {
              apply(message, tx);
              assertNotEquals(1, message.json(Integer.class));
            });
    var first = source.send("a", "1");
    var second = source.send("a", "2");
    source.send("b", "3").join();
    consumer.close();
    assertFalse(first.isDone() || second.isDone());
    assertEquals(List.of("3"), database.effects(name));
  }

  @Test
  void laterMessageDoesNotOvertakeOneThatFailsDuringARebalance() throws SQLException {
    var running = new CompletableFuture<Void>();
    var rebalanced = new CompletableFuture<Void>();
    consumer =
        builder.start(
            (message, tx) -> {
              if (running.complete(null)) {
                rebalanced.join();
                throw new IllegalStateException();
              }
              apply(message, tx);
            });
    var lost = List.of(source.send("a", "1"), source.send("a", "2"));
    running.join();
    source.rebalance();
    source.send("a", "1");
    var last = source.send("a", "2");
    rebalanced.complete(null);
    last.join();
    assertEquals(List.of("1", "2"), database.effects(name));
    assertFalse(lost.stream().anyMatch(CompletableFuture::isDone));
  }

  @Test
  void lostConnectionUsesNoAttempt() throws SQLException {
    var calls = new AtomicInteger();
    consumer =
        builder
            .maxAttempts(1)
            .start(
                (message, tx) -> {
                  apply(message, tx);
                  switch (calls.incrementAndGet()) {
                    case 1 -> Database.execute(tx, "select pg_terminate_backend(pg_backend_pid())");
                    case 2 -> Database.execute(tx, "do $$begin raise disk_full; end$$");
                    default -> {}
                  }
                });
    source.send("a", "1").join();
    assertEquals(List.of("1"), database.effects(name));
  }

  @Test
  void handlerErrorsAreDeadLettered() throws SQLException {
    consumer =
        builder
            .maxAttempts(2)
            .start(
                (message, tx) -> {
                  switch (message.json(Integer.class)) {
                    case 1 -> throw new SQLException("another database is down", "08006");
                    case 2 -> Database.execute(tx, "select from no_such_table");
                    case 3 -> Database.execute(tx, "do $$begin raise feature_not_supported; end$$");
                    case 4 -> throw new StackOverflowError();
                    default -> throw new RuntimeException(new PermanentException("\0\ud800"));
                  }
                });
    List.of("1", "2", "3", "4", "5").forEach(payload -> source.send("a", payload));
    source.send("a", "{", Map.of("x\0", new byte[] {0, -1})).join();
    assertEquals(List.of("2", "2", "2", "2", "1", "1"), dead("attempts"));
    assertEquals("{\"x\ufffd\": \"\ufffd\ufffd\"}", dead("headers").get(5));
    assertTrue(dead("error").get(5).contains("not valid JSON"));
  }

  @Test
  void missingSchemaStopsTheConsumer() {
    consumer = source.builder(inbox.withSchema("missing")).start(this::apply);
    var acknowledged = source.send("a", "1");
    var error = assertThrows(ConsumerException.class, consumer::await);
    assertTrue(error.getMessage().contains("outbox init"));
    assertFalse(acknowledged.isDone() || consumer.isRunning());
  }

  @Test
  void shutdownTimeoutRollsBackARunningHandler() throws SQLException {
    var running = new CompletableFuture<Void>();
    builder.maxAttempts(1).shutdownTimeout(Duration.ZERO);
    consumer =
        builder.start(
            (message, tx) -> {
              apply(message, tx);
              running.complete(null);
              new CompletableFuture<Void>().get();
            });
    var acknowledged = source.send("a", "1");
    running.join();
    consumer.close();
    assertTrue(inbox.handle(UUID.nameUUIDFromBytes(new byte[] {'1'}), tx -> {}));
    assertFalse(acknowledged.isDone());
    assertEquals(List.of(), database.effects(name));
    assertEquals(List.of(), dead("error"));
  }

  @Test
  void handlerRunsInTheMessagesTrace() throws SQLException {
    consumer =
        builder.start(
            (message, tx) ->
                Database.addEffect(tx, name, Span.current().getSpanContext().getTraceId()));
    String parent = "00-" + "a".repeat(32) + "-" + "b".repeat(16) + "-01";
    source.send("a", "1", Map.of("traceparent", MemorySource.bytes(parent)));
    source.send("a", "2").join();
    assertEquals(List.of("a".repeat(32), "0".repeat(32)), database.effects(name));
  }

  @Test
  void retentionPrunesTheInbox() throws Exception {
    inbox.handle(UUID.randomUUID(), tx -> {});
    consumer = builder.inboxRetention(Duration.ofNanos(1000)).start(this::apply);
    while (!database.column("select 1 from outbox.inbox where consumer = ?", name).isEmpty()) {
      assertTrue(consumer.isRunning());
      Thread.sleep(20);
    }
  }
}

package commitsend;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNotEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import com.zaxxer.hikari.HikariDataSource;
import io.micrometer.core.instrument.simple.SimpleMeterRegistry;
import io.opentelemetry.api.trace.Span;
import java.sql.Connection;
import java.sql.SQLException;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.UUID;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.Semaphore;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.logging.Logger;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.springframework.jdbc.datasource.DelegatingDataSource;

class InboxConsumerTest {
  private final Database database = Database.SHARED;
  private final String name = Database.unique();
  private final Inbox inbox = new Inbox(name, database.pool);
  private final MemorySource source = new MemorySource();
  private final InboxConsumer.Builder builder = source.builder(inbox);
  private final BlockingQueue<DeadLetter> letters = new LinkedBlockingQueue<>();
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
  void retryHoldsOnlyItsOwnKeyAndWaitsInTheDatabase() throws SQLException {
    builder.workers(1).backoff(Duration.ofHours(1), Duration.ofHours(1));
    consumer =
        builder.start((message, tx) -> {
          apply(message, tx);
          assertNotEquals(1, message.json(Integer.class));
        });
    source.send("a", "1");
    source.send("a", "2").join();
    source.send("b", "3").join();
    String attempts =
        "select attempts from outbox.inbox_deferred where consumer = ? order by position";
    assertEquals(List.of("1", "0"), database.column(attempts, name));
    assertEquals(List.of("3"), database.effects(name));
  }

  @Test
  void laterMessageDoesNotOvertakeOneThatFailsDuringARebalance() throws Exception {
    var running = new CompletableFuture<Void>();
    var rebalanced = new CompletableFuture<Void>();
    consumer =
        builder.start((message, tx) -> {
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
    Database.until(() -> database.effects(name).size() == 2);
    assertEquals(List.of("1", "2"), database.effects(name));
    assertFalse(lost.stream().anyMatch(CompletableFuture::isDone));
  }

  @Test
  void failureDuringAnOutageUsesNoAttemptUnlessTheHandlerCommitted() throws Exception {
    var down = new AtomicBoolean();
    var free = new Semaphore(0);
    var unreliable =
        new DelegatingDataSource(database.pool) {
          @Override
          public Connection getConnection() throws SQLException {
            if (down.get()) {
              throw new SQLException("connection refused", "08001");
            }
            return super.getConnection();
          }
        };
    var failures = new LinkedBlockingQueue<>(List.of("select", "commit"));
    var failNext = new AtomicBoolean();
    var registry = new SimpleMeterRegistry();
    consumer =
        source
            .builder(new Inbox(name, unreliable))
            .maxAttempts(1)
            .meterRegistry(registry)
            .onDeadLetter(letters::add)
            .start((message, tx) -> {
              apply(message, tx);
              if (failNext.getAndSet(false)) {
                Database.execute(tx, failures.remove());
                down.set(true);
                throw new IllegalStateException();
              }
            });
    // The log line comes after the failure's own probe.
    Logger log = Logger.getLogger("commitsend");
    log.setFilter(line -> {
      if (line.getMessage().contains(name) && line.getMessage().contains("used no attempt")) {
        free.release();
      }
      return true;
    });
    try {
      for (String payload : List.of("1", "2")) {
        failNext.set(true);
        var acknowledged = source.send("a", payload);
        free.acquire();
        down.set(false);
        acknowledged.join();
      }
    } finally {
      log.setFilter(null);
    }
    assertEquals(List.of("1", "2"), database.effects(name));
    assertEquals(List.of("2"), dead("convert_from(payload, 'utf8')"));
    assertTrue(letters.take().error().contains("ended its transaction"));
    assertEquals(
        1, registry.get("outbox.consumer.applied").tag("consumer", name).counter().count());
    assertEquals(1, registry.get("outbox.consumer.lag").timer().count());
  }

  @Test
  void handlerErrorsAreDeadLettered() throws Exception {
    consumer =
        builder
            .maxAttempts(2)
            .onDeadLetter(letter -> {
              letters.add(letter);
              throw new IllegalStateException("an error of the callback is only logged");
            })
            .start((message, tx) -> {
              switch (message.json(Integer.class)) {
                case 1 -> throw new SQLException("another database is down", "08006");
                case 2 -> Database.execute(tx, "select from no_such_table");
                case 3 -> Database.execute(tx, "do $$begin raise feature_not_supported; end$$");
                case 4 -> throw new StackOverflowError();
                default -> throw new RuntimeException(new PermanentException("\0\ud800"));
              }
            });
    List.of("1", "2", "3", "4", "5").forEach(payload -> source.send("a", payload));
    source.send("a", "{", Map.of("x\0", new byte[] {0, -1}));
    for (String payload : List.of("1", "2", "3", "4", "5", "{")) {
      assertEquals(payload, Envelope.text(letters.take().message().payload()));
    }
    assertEquals(List.of("2", "2", "2", "2", "1", "1"), dead("attempts"));
    assertEquals("{\"x\ufffd\": \"\ufffd\ufffd\"}", dead("headers").get(5));
    assertTrue(dead("error").get(5).contains("not valid JSON"));
  }

  @Test
  void failedCommitUsesAnAttempt() throws Exception {
    String violation =
        "create temp table once (n int unique deferrable initially deferred) on commit drop;"
            + " insert into once values (1), (1)";
    builder.maxAttempts(2).onDeadLetter(letters::add);
    consumer = builder.start((message, tx) -> Database.execute(tx, violation));
    source.send("a", "1");
    DeadLetter letter = letters.take();
    assertEquals(2, letter.attempts());
    assertTrue(letter.error().contains("duplicate key"), letter.error());
  }

  @Test
  void handlerThatTimedOutCannotWriteAndKeepsNoConnection() throws Exception {
    var resume = new CompletableFuture<Void>();
    var lateWrite = new CompletableFuture<SQLException>();
    builder.workers(1).maxAttempts(1).handlerTimeout(Duration.ofMillis(1));
    consumer =
        builder
            .onDeadLetter(letters::add)
            .start((message, tx) -> {
              resume.join();
              lateWrite.complete(assertThrows(SQLException.class, () -> apply(message, tx)));
            });
    // More handlers hang than the pool has connections.
    for (int n = 0; n <= database.pool.getMaximumPoolSize(); n++) {
      source.send("a", "" + n);
      assertTrue(letters.take().error().contains("timed out"));
    }
    resume.complete(null);
    lateWrite.join();
    assertEquals(List.of(), database.effects(name));
  }

  @Test
  void deferredMessageWithAnUnreadableEnvelopeIsDeadLettered() throws Exception {
    builder.backoff(Duration.ofHours(1), Duration.ofHours(1)).onDeadLetter(letters::add);
    consumer = builder.start((message, tx) -> Database.execute(tx, "select 1/0"));
    source.send("a", "1").join();
    database.column(
        "update outbox.inbox_deferred set envelope = '{', due_at = now() where consumer = ?"
            + " returning 1",
        name);
    assertTrue(letters.take().error().contains("envelope"));
  }

  @Test
  void missingSchemaStopsTheConsumer() {
    consumer = source.builder(inbox.withSchema("missing")).start(this::apply);
    var error = assertThrows(ConsumerException.class, consumer::await);
    assertTrue(error.getMessage().contains("outbox init"));
    assertFalse(consumer.isRunning());
    assertEquals(ConsumerHealth.STOPPED, consumer.health());
  }

  @Test
  void shutdownTimeoutRollsBackARunningHandler() throws SQLException {
    var running = new CompletableFuture<Void>();
    builder.maxAttempts(1).shutdownTimeout(Duration.ZERO);
    consumer =
        builder.start((message, tx) -> {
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

  @ParameterizedTest
  @CsvSource({"250", "600000"})
  void exhaustedPoolIsNamedInsteadOfTheDatabase(long connectionTimeoutMillis) throws Exception {
    try (var pool = new HikariDataSource();
        var log = new LogLines(name)) {
      pool.setDataSource(database.pool.getDataSource());
      pool.setMaximumPoolSize(1);
      pool.setConnectionTimeout(connectionTimeoutMillis);
      var small = source.builder(new Inbox(name, new DelegatingDataSource(pool)));
      var resume = new CompletableFuture<Void>();
      consumer = small.start((message, tx) -> resume.join());
      var acknowledged = source.send("a", "1");
      assertTrue(log.has("has 1 connections and the consumer uses up to 5"));
      Database.until(() -> log.has("the connection pool is exhausted: 1 of 1"));
      assertFalse(log.has("database unavailable"));
      resume.complete(null);
      acknowledged.join();
      consumer.close();
    }
  }

  @Test
  void handlerRunsInTheMessagesTrace() throws SQLException {
    consumer =
        builder.start((message, tx) ->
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
    String rows = "select 1 from outbox.inbox where consumer = ?";
    Database.until(() -> database.column(rows, name).isEmpty());
    assertTrue(consumer.isRunning());
  }
}

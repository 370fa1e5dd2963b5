package commitsend;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import com.zaxxer.hikari.HikariDataSource;
import io.micrometer.core.instrument.simple.SimpleMeterRegistry;
import java.net.URL;
import java.net.URLClassLoader;
import java.sql.Connection;
import java.sql.SQLException;
import java.time.Duration;
import java.time.Instant;
import java.util.ArrayList;
import java.util.EnumMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.UUID;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;

/** The consumer's queue in the database, and the exceptions that postpone a message. */
class QueueTest {
  private static final Map<Server, HikariDataSource> POOLS = new EnumMap<>(Server.class);
  private static final Duration HOUR = Duration.ofHours(1);

  private final String name = Database.unique();
  private final BlockingQueue<String> calls = new LinkedBlockingQueue<>();
  private final MemorySource source = new MemorySource();
  private Server server;
  private HikariDataSource pool;
  private Inbox inbox;

  private static HikariDataSource installed(Server server) throws SQLException {
    HikariDataSource pool = server.create();
    new Outbox().migrate(pool);
    return pool;
  }

  private void use(Server chosen) throws SQLException {
    synchronized (POOLS) {
      if (!POOLS.containsKey(chosen)) {
        POOLS.put(chosen, installed(chosen));
      }
      use(chosen, POOLS.get(chosen));
    }
  }

  private void use(Server chosen, HikariDataSource connections) {
    server = chosen;
    pool = connections;
    inbox = new Inbox(name, pool);
  }

  private List<String> column(String column, String table) throws SQLException {
    String sql = "select %s from %s where consumer = '%s' order by 1";
    try (Connection connection = pool.getConnection()) {
      return Server.column(connection, sql.formatted(column, server.table(table), name));
    }
  }

  /** Returns the database of a consumer that never connects by itself. */
  private ConsumerDatabase bystander() throws SQLException {
    FakeOutbox fake = FakeOutbox.start();
    try (fake;
        var consumer = InboxConsumer.builder(inbox).start((message, tx) -> {})) {
      consumer.state.database.functions.hasQueue = true;
      return consumer.state.database;
    }
  }

  private void fill(String key, int count) throws SQLException {
    ConsumerDatabase database = bystander();
    database.transact(tx -> {
      for (int n = 0; n < count; n++) {
        var envelope = new Envelope(Map.of(), null, MemorySource.bytes(key + n), "ce_", null);
        envelope.id = UUID.randomUUID();
        envelope.topic = "t";
        envelope.key = MemorySource.bytes(key);
        envelope.time = Instant.now();
        var job = new Job(envelope, this, () -> {});
        job.deferral = Deferral.WITHOUT_ERROR;
        database.functions.defer(tx, job, false);
      }
    });
  }

  private void record(List<ReceivedMessage> messages) {
    calls.add(
        String.join(
            " ",
            messages.stream().map(m -> Envelope.text(m.payload()) + "#" + m.attempt()).toList()));
  }

  @ParameterizedTest
  @CsvSource({"POSTGRES", "MYSQL"})
  void postponedBatchUsesNoAttemptAndIsNotSplit(Server chosen) throws Exception {
    use(chosen);
    fill("a", 2);
    var errors =
        new LinkedBlockingQueue<>(
            List.of(
                new IllegalStateException(new RetryAfterException(HOUR.negated())),
                new UnavailableException("down", new PermanentException("the outermost decides"))));
    var registry = new SimpleMeterRegistry();
    BatchHandler handler =
        (messages, tx) -> {
          record(messages);
          if (!errors.isEmpty()) {
            throw errors.remove();
          }
        };
    var builder = InboxConsumer.builder(inbox).maxAttempts(1).meterRegistry(registry);
    try (var consumer = builder.startBatch(handler)) {
      Database.until(() -> column("1", "inbox").size() == 2);
      assertEquals(ConsumerHealth.RUNNING, consumer.health());
    }
    assertEquals("a0#1 a1#1", calls.take());
    String second = calls.take();
    assertTrue(second.startsWith("a0#1") && calls.take().startsWith("a0#1"));
    assertEquals(
        2 + second.split(" ").length, registry.get("outbox.consumer.postponed").counter().count());
    assertEquals(0, registry.get("outbox.consumer.retries").counter().count());
  }

  @ParameterizedTest
  @CsvSource({"POSTGRES", "MYSQL"})
  void failingAndPostponedKeysBeyondMaxPendingLeaveMemory(Server chosen) throws Exception {
    use(chosen);
    MessageHandler handler =
        (message, tx) -> {
          throw message.json(Integer.class) == 0
              ? new RetryAfterException(Duration.ofSeconds(Long.MAX_VALUE))
              : new IllegalStateException();
        };
    try (var consumer = source.builder(inbox).maxPending(1).backoff(HOUR, HOUR).start(handler)) {
      List.of("0", "1", "2", "3").forEach(key -> source.send(key, key).join());
      assertTrue(consumer.health().isHealthy());
    }
    assertEquals(List.of("0", "1", "1", "1"), column("attempts", "inbox_deferred"));
  }

  @ParameterizedTest
  @CsvSource({"POSTGRES", "MYSQL"})
  void longLaneLeavesRoomForOthersAndShutdownReleasesIt(Server chosen) throws Exception {
    use(chosen);
    fill("slow", 150);
    var closing = new CompletableFuture<Void>();
    MessageHandler handler =
        (message, tx) -> {
          record(List.of(message));
          if (message.keyText().equals("slow")) {
            closing.join();
          }
        };
    try (var consumer = InboxConsumer.builder(inbox).start(handler)) {
      assertEquals("slow0#1", calls.take());
      fill("other", 1);
      assertEquals("other0#1", calls.take());
      consumer.state.stop.set();
      closing.complete(null);
    }
    ConsumerDatabase other = bystander();
    var rows = other.query(tx -> other.functions.fetch(tx, Set.of(), 1));
    assertEquals("slow1", Envelope.text(rows.get(0).message().payload));
  }

  @Test
  void messagesThatWaitTooLongAreAcknowledgedThroughTheQueue() throws Exception {
    use(Server.POSTGRES);
    var slow = new CompletableFuture<Void>();
    var later = new CompletableFuture<Void>();
    MessageHandler handler =
        (message, tx) -> {
          record(List.of(message));
          (message.json(Integer.class) == 0 ? slow : later).get();
        };
    try (var consumer = source.builder(inbox).start(handler)) {
      var acknowledged = Stream.of("0", "1", "2").map(n -> source.send("k", n)).toList();
      assertEquals("0#1", calls.take());
      consumer.state.scheduler.moveToQueueAfter(0);
      slow.complete(null);
      acknowledged.forEach(CompletableFuture::join);
      later.complete(null);
      assertEquals(List.of("1#1", "2#1"), List.of(calls.take(), calls.take()));
    }
  }

  @Test
  void failedBatchChargesNoMessageBehindABlockedKey() throws Exception {
    use(Server.POSTGRES);
    fill("a", 2);
    var blocked = new CompletableFuture<DeadLetter>();
    BatchHandler handler =
        (messages, tx) -> {
          if (messages.get(0).keyText().equals("a")) {
            assertThrows(SQLException.class, () -> Database.execute(tx, "select 1/0"));
            throw new PermanentException("rejected");
          }
        };
    var builder = InboxConsumer.builder(inbox).workers(1).onDead(OnDead.BLOCK_KEY);
    try (var consumer = builder.onDeadLetter(blocked::complete).startBatch(handler)) {
      blocked.join();
      Database.until(() -> consumer.state.scheduler.held().jobs() == 0);
    }
    assertEquals(List.of("1"), column("attempts", "inbox_dead"));
    assertEquals(List.of("0", "1"), column("attempts", "inbox_deferred"));
  }

  @ParameterizedTest
  @CsvSource({"POSTGRES, function", "MYSQL, procedure"})
  void olderSchemaPostponesInMemoryAndNeedsABroker(Server chosen, String routine) throws Exception {
    use(chosen, installed(chosen));
    try (Connection connection = pool.getConnection()) {
      Database.execute(connection, "drop " + routine + " " + server.table("inbox_fetch"));
    }
    var wait = new RetryAfterException(Duration.ofMillis(1));
    var errors = new LinkedBlockingQueue<>(List.of(wait, new IllegalStateException(), wait));
    MessageHandler handler =
        (message, tx) -> {
          record(List.of(message));
          if (!errors.isEmpty()) {
            throw errors.remove();
          }
        };
    try (var consumer = source.builder(inbox).start(handler)) {
      source.send("a", "a");
      Database.until(() -> !column("1", "inbox").isEmpty());
      assertTrue(consumer.isRunning());
    }
    assertEquals(List.of("a#1", "a#1", "a#2", "a#2"), List.copyOf(calls));
    try (var consumer = InboxConsumer.builder(inbox).start(handler)) {
      String error = assertThrows(ConsumerException.class, consumer::await).getMessage();
      assertTrue(error.contains("Hint: run outbox migrate"), error);
    }
  }

  @Test
  void onlyHandlersKeepAStricterIsolationLevel() throws Exception {
    use(Server.POSTGRES);
    fill("a", 1);
    String level = "show transaction_isolation";
    try (var strict = new HikariDataSource()) {
      strict.setDataSource(pool.getDataSource());
      strict.setMinimumIdle(0);
      strict.setTransactionIsolation("TRANSACTION_SERIALIZABLE");
      var builder = InboxConsumer.builder(new Inbox(name, strict));
      try (var consumer = builder.start((message, tx) -> calls.addAll(Server.column(tx, level)))) {
        assertEquals("serializable", calls.take());
        assertEquals(
            List.of("read committed"),
            consumer.state.database.query(tx -> Server.column(tx, level)));
      }
    }
  }

  @Test
  void inboxUrlNeedsNoBrokerLibrary() throws Exception {
    URL[] classes = {Source.class.getProtectionDomain().getCodeSource().getLocation()};
    try (var bare = new URLClassLoader(classes, ClassLoader.getPlatformClassLoader())) {
      var kafka = bare.loadClass(KafkaSource.class.getName());
      var rabbitMq = bare.loadClass(RabbitMqSource.class.getName());
      var ofKafka = kafka.getMethod("of", String.class, String[].class);
      var ofRabbitMq = rabbitMq.getMethod("of", String.class, String.class);
      assertTrue(kafka.isInstance(ofKafka.invoke(null, "inbox:", new String[] {"orders"})));
      assertTrue(rabbitMq.isInstance(ofRabbitMq.invoke(null, "inbox:billing", "orders")));
    }
  }

  @Test
  void inboxUrlOfAnotherConsumerIsRejected() {
    var builder =
        InboxConsumer.builder(new Inbox("a", TestScope.noDatabase()), KafkaSource.of("inbox:b"));
    var error = assertThrows(IllegalArgumentException.class, () -> builder.start((m, tx) -> {}));
    assertTrue(error.getMessage().endsWith("inbox:a"), error.getMessage());
  }

  @Test
  void testOutboxDeliversEveryTopicAndCountsNoPostponedAttempt() throws Exception {
    var errors = new ArrayList<>(List.of(new UnavailableException("down")));
    MessageHandler handler =
        (message, tx) -> {
          calls.add(message.topic() + "#" + message.attempt());
          if (!errors.isEmpty()) {
            throw errors.remove(0);
          }
        };
    var builder = InboxConsumer.builder(new Inbox(name, TestScope.noDatabase()));
    try (var fake = FakeOutbox.start();
        var consumer = builder.start(handler)) {
      new Outbox().enqueue(null, "a", 1);
      assertThrows(UnavailableException.class, fake::drain);
      assertEquals(1, fake.drain());
      fake.subscribe(consumer, "b");
      new Outbox().enqueue(null, "b", 1);
      new Outbox().enqueue(null, "c", 1);
      assertEquals(1, fake.drain());
    }
    assertEquals(List.of("a#1", "a#1", "b#1"), List.copyOf(calls));
  }
}

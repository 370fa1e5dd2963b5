package commitsend;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import commitsend.spring.SpringTransactions;
import java.sql.Connection;
import java.sql.SQLException;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.concurrent.atomic.AtomicReference;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.jdbc.datasource.DataSourceTransactionManager;
import org.springframework.jdbc.datasource.DelegatingDataSource;

/** The rules for handlers without a transaction that the shared scenarios cannot reach. */
class DeliveryTest {
  private final Database database = Database.SHARED;
  private final String name = Database.unique();
  private final Inbox inbox = new Inbox(name, database.pool);
  private final MemorySource source = new MemorySource();
  private final BlockingQueue<DeadLetter> letters = new LinkedBlockingQueue<>();
  private final AtomicInteger calls = new AtomicInteger();
  private InboxConsumer consumer;

  @AfterEach
  void close() {
    consumer.close();
  }

  private InboxConsumer.Builder builder(Inbox of) {
    return source.builder(of).maxAttempts(1).onDeadLetter(letters::add);
  }

  private void start(Inbox of, DeliveryHandler handler) {
    consumer = builder(of).startWithoutTransaction(handler);
  }

  private void write(Connection tx) throws SQLException {
    Database.addEffect(tx, name, "x");
  }

  private void expect(int effects, int deadLetters) throws SQLException {
    consumer.close();
    assertEquals(effects, database.effects(name).size());
    assertEquals(deadLetters, letters.size(), letters::toString);
  }

  @Test
  void secondTransactionIsRejectedAndTheMessageStaysApplied() throws Exception {
    try (var log = new LogLines(name)) {
      start(
          inbox,
          (message, delivery) -> {
            delivery.transaction(this::write);
            delivery.transaction(this::write);
          });
      source.send("a", "1").join();
      expect(1, 0);
      assertTrue(log.has("failed after the closing transaction"));
    }
  }

  @Test
  void transactionAfterTheHandlerIsRejected() throws Exception {
    var kept = new CompletableFuture<Delivery>();
    start(inbox, (message, delivery) -> kept.complete(delivery));
    source.send("a", "1").join();
    assertThrows(IllegalStateException.class, () -> kept.join().transaction(this::write));
    expect(0, 0);
  }

  @Test
  void swallowedErrorOfTheTransactionUsesTheAttempt() throws Exception {
    TransactionalWork<SQLException> failing = tx -> Database.execute(tx, "select 1/0");
    start(
        inbox,
        (message, delivery) ->
            assertThrows(SQLException.class, () -> delivery.transaction(failing)));
    source.send("a", "1");
    assertTrue(letters.take().error().contains("division by zero"));
  }

  @Test
  void messageThatWasAppliedMeanwhileSkipsTheTransaction() throws Exception {
    start(
        inbox,
        (message, delivery) -> {
          calls.incrementAndGet();
          inbox.handle(message.id(), this::write);
          delivery.transaction(this::write);
        });
    source.send("a", "1").join();
    expect(1, 0);
    assertEquals(1, calls.get());
  }

  @ParameterizedTest
  @CsvSource({"true", "false"})
  void failedConnectionDoesNotRepeatTheHandler(boolean closes) throws Exception {
    var failsNext = new AtomicReference<Thread>();
    var unreliable =
        new DelegatingDataSource(database.pool) {
          @Override
          public Connection getConnection() throws SQLException {
            if (failsNext.compareAndSet(Thread.currentThread(), null)) {
              throw new SQLException("connection refused", "08001");
            }
            return super.getConnection();
          }
        };
    start(
        new Inbox(name, unreliable),
        (message, delivery) -> {
          calls.incrementAndGet();
          failsNext.set(Thread.currentThread());
          if (closes) {
            delivery.transaction(this::write);
          }
        });
    source.send("a", "1").join();
    expect(closes ? 1 : 0, 0);
    assertNull(failsNext.get());
    assertEquals(1, calls.get());
  }

  @Test
  void rebalanceInterruptsTheHandlerAndUsesNoAttempt() throws Exception {
    var running = new CompletableFuture<Void>();
    start(
        inbox,
        (message, delivery) -> {
          if (running.complete(null)) {
            new CountDownLatch(1).await();
          }
          delivery.transaction(this::write);
        });
    source.send("a", "1");
    running.join();
    source.rebalance();
    source.send("a", "1").join();
    expect(1, 0);
  }

  @Test
  void timeoutFreesTheConnectionOfATransactionThatHangs() throws Exception {
    var resume = new CompletableFuture<Void>();
    var builder = builder(inbox).connections(1).handlerTimeout(Duration.ofMillis(200));
    consumer =
        builder.startWithoutTransaction((message, delivery) ->
            delivery.transaction(tx -> {
              write(tx);
              resume.join();
            }));
    source.send("a", "1");
    source.send("a", "2").join();
    resume.complete(null);
    expect(0, 2);
  }

  @Test
  void springServesTheClosingTransactionUnlessAnotherIsOpen() throws Exception {
    var manager = new DataSourceTransactionManager(database.pool);
    var transactions = new SpringTransactions(database.pool, manager);
    var jdbc = new JdbcTemplate(database.pool);
    start(
        new Inbox(name, transactions),
        (message, delivery) -> {
          TransactionalWork<RuntimeException> work =
              tx -> {
                jdbc.update("insert into effect (test) values (?)", name);
                assertFalse(message.keyText().equals("failing"));
              };
          if (message.keyText().equals("nested")) {
            transactions.run(outer -> delivery.transaction(work));
          } else {
            delivery.transaction(work);
          }
        });
    List.of("nested", "failing", "plain").forEach(key -> source.send(key, key).join());
    expect(1, 2);
    assertTrue(letters.take().error().contains("Hint: remove @Transactional"));
  }

  @Test
  void drainTwiceRepeatsTheCallsButNotTheClosingTransaction() throws Exception {
    var outbox = new Outbox();
    DeliveryHandlers handlers =
        EventHandlers.withoutTransaction()
            .ignore("charged")
            .on(
                "placed",
                Integer.class,
                (amount, delivery, message) -> {
                  calls.addAndGet(amount);
                  delivery.transaction(tx -> outbox.enqueue(tx, "charged", amount));
                });
    var batches = new ArrayList<Integer>();
    try (var fake = FakeOutbox.start()) {
      consumer = InboxConsumer.builder(inbox).startWithoutTransaction(handlers);
      fake.subscribeBatchWithoutTransaction((all, delivery) -> batches.add(all.size()), "charged");
      outbox.enqueue(null, "placed", 5);
      assertEquals(3, fake.drainTwice());
      assertEquals(10, calls.get());
      assertEquals(List.of(1, 1), batches);
      TestOutbox.runHandlerWithoutTransaction(handlers, null, Message.of("placed", 1));
      assertEquals(3, fake.enqueued().size());
      outbox.enqueue(null, "new", 1);
      assertThrows(UnknownTypeException.class, fake::drain);
    }
  }
}

package commitsend;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import commitsend.spring.SpringOutbox;
import java.io.IOException;
import java.net.URL;
import java.net.URLClassLoader;
import java.sql.Connection;
import java.sql.SQLException;
import java.util.ArrayList;
import java.util.List;
import java.util.UUID;
import java.util.concurrent.Callable;
import org.junit.jupiter.api.Test;
import org.springframework.jdbc.datasource.DataSourceTransactionManager;
import org.springframework.transaction.support.TransactionTemplate;

class FakeOutboxTest {
  record Placed(long id) {}

  private final Outbox outbox = new Outbox();
  private final List<Object> seen = new ArrayList<>();
  private final EventHandlers handlers =
      new EventHandlers().on("placed", Placed.class, (event, tx, message) -> seen.add(event));
  private final Message placed = Message.of("orders", new Placed(42)).type("placed");

  @Test
  void runHandlerGoesThroughJson() throws Exception {
    TestOutbox.runHandler(handlers, null, placed);
    TestOutbox.runHandler((m, tx) -> seen.add(m.attempt()), null, placed, 3, new PortableJson());
    assertEquals(List.of(new Placed(42), 3), seen);
    Message unreadable = Message.rawJson("orders", "{}").type("placed");
    assertThrows(PermanentException.class, () -> TestOutbox.runHandler(handlers, null, unreadable));
  }

  @Test
  void withoutTheFakeH2IsRejectedWithAHint() throws Exception {
    FakeOutbox.start().close();
    try (var pool = Server.H2.create();
        Connection tx = pool.getConnection();
        var consumer = new MemorySource().builder(new Inbox("c", pool)).start(handlers)) {
      tx.setAutoCommit(false);
      String error =
          assertThrows(SQLException.class, () -> outbox.enqueue(tx, placed)).getMessage();
      assertTrue(error.contains("this database is H2. Hint: in tests, use FakeOutbox"), error);
      assertTrue(
          assertThrows(ConsumerException.class, consumer::await).getMessage().contains("H2"));
    }
  }

  @Test
  void consumerSubscribesInsteadOfConnecting() throws Exception {
    var builder = new MemorySource().builder(new Inbox("c", TestScope.noDatabase()));
    try (var fake = FakeOutbox.start()) {
      try (var consumer = builder.start(handlers)) {
        assertTrue(consumer.health().isHealthy());
        outbox.enqueue(null, placed);
        assertEquals(0, fake.drain());
        assertEquals(1, fake.subscribe(consumer, "orders").drain());
      }
      outbox.enqueue(null, placed);
      assertEquals(0, fake.drain());
    }
  }

  @Test
  void endlessChainFails() throws Exception {
    try (var fake = FakeOutbox.start()) {
      fake.subscribe((message, tx) -> outbox.enqueue(tx, "loop", "x"), "loop");
      outbox.enqueue(null, "loop", "x");
      assertThrows(IllegalStateException.class, fake::drain);
      assertEquals(10_001, fake.enqueued().size());
    }
  }

  @Test
  void seesTheRollbacksOfSpringAndOfTheInbox() throws Exception {
    try (var fake = FakeOutbox.start();
        var pool = Server.H2.create();
        Connection autoCommit = pool.getConnection()) {
      assertThrows(NoTransactionException.class, () -> outbox.enqueue(autoCommit, placed));
      new TransactionTemplate(new DataSourceTransactionManager(pool))
          .executeWithoutResult(status -> {
            new SpringOutbox(pool, outbox).enqueue(placed);
            status.setRollbackOnly();
          });
      var inbox = new Inbox("c", pool);
      UUID id = UUID.randomUUID();
      TransactionalWork<IOException> failing =
          tx -> {
            outbox.enqueue(tx, placed);
            throw new IOException();
          };
      assertThrows(IOException.class, () -> inbox.handle(id, failing));
      assertEquals(List.of(), fake.enqueued());
      assertTrue(inbox.handle(id, tx -> outbox.enqueue(tx, placed)));
      assertFalse(inbox.handle(id, failing));
      assertEquals(1, fake.enqueued().size());
    }
  }

  @Test
  void worksWithoutAnyOtherLibraryUntilItNeedsJson() throws Exception {
    URL[] classes = {
      Outbox.class.getProtectionDomain().getCodeSource().getLocation(),
      Bare.class.getProtectionDomain().getCodeSource().getLocation()
    };
    try (var loader = new URLClassLoader(classes, ClassLoader.getPlatformClassLoader())) {
      var bare =
          (Callable<?>) loader.loadClass(Bare.class.getName()).getConstructor().newInstance();
      String error = assertThrows(NoClassDefFoundError.class, bare::call).getMessage();
      assertTrue(error.contains("Hint: on Spring Boot 3, add spring-boot-starter-json"), error);
    }
  }

  public static class Bare implements Callable<Integer> {
    @Override
    public Integer call() throws Exception {
      try (var fake = FakeOutbox.start()) {
        new Outbox().enqueue(null, "t", "text");
        return fake.subscribe((message, tx) -> message.json(Integer.class), "t").drain();
      }
    }
  }

  @Test
  void listenerEmptiesTheFakeBeforeEachTest() throws Exception {
    var listener = new FakeOutboxListener();
    try {
      for (int test = 0; test < 2; test++) {
        listener.executionStarted(null);
        outbox.enqueue(null, placed);
        assertEquals(1, FakeOutbox.current().subscribe(handlers, "orders").drain());
        assertEquals(1, FakeOutbox.current().enqueued().size());
      }
    } finally {
      listener.testPlanExecutionFinished(null);
    }
    assertThrows(IllegalStateException.class, FakeOutbox::current);
  }
}

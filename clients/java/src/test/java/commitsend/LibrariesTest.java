package commitsend;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import commitsend.Bank.Library;
import java.io.IOException;
import java.sql.Connection;
import java.sql.SQLException;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.UUID;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.CountDownLatch;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.AfterParameterizedClassInvocation;
import org.junit.jupiter.params.BeforeParameterizedClassInvocation;
import org.junit.jupiter.params.Parameter;
import org.junit.jupiter.params.ParameterizedClass;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.Arguments;
import org.junit.jupiter.params.provider.MethodSource;
import org.junit.jupiter.params.provider.ValueSource;
import org.springframework.transaction.ConfigurableTransactionManager;
import org.springframework.transaction.TransactionExecution;
import org.springframework.transaction.TransactionExecutionListener;

/** The scenarios that every driver and ORM of every client package passes. */
@ParameterizedClass
@MethodSource("libraries")
class LibrariesTest {
  private static Bank bank;

  @Parameter(0)
  Library library;

  @Parameter(1)
  Server server;

  private final String id = bank.open();
  private final Outbox outbox = new Outbox();
  private final Inbox inbox = new Inbox(id, bank.transactions);
  private final MemorySource source = new MemorySource();
  private final List<Object> seen = new CopyOnWriteArrayList<>();

  static Stream<Arguments> libraries() {
    return Stream.of(Server.POSTGRES, Server.MYSQL)
        .flatMap(server -> Stream.of(Library.values()).map(each -> Arguments.of(each, server)));
  }

  @BeforeParameterizedClassInvocation
  static void start(Library library, Server server) throws SQLException {
    bank = new Bank(library, server);
  }

  @AfterParameterizedClassInvocation
  static void stop() {
    bank.close();
  }

  @Test
  void keepsTheIsolationLevel() throws Exception {
    TransactionalWork<Exception> work = tx -> seen.add(effectiveIsolation(tx));
    inbox.handle(UUID.randomUUID(), work);
    inBothKindsOfHandler(null, work);
    assertEquals(List.of(bank.isolation, bank.isolation, bank.isolation), seen);
  }

  @Test
  void handlerIsolationCanBeSet() throws Exception {
    int other =
        server == Server.MYSQL
            ? Connection.TRANSACTION_REPEATABLE_READ
            : Connection.TRANSACTION_READ_COMMITTED;
    inBothKindsOfHandler(other, tx -> seen.add(effectiveIsolation(tx)));
    assertEquals(List.of(other, other), seen);
    assertThrows(
        IllegalArgumentException.class,
        () -> source.builder(inbox).isolation(Connection.TRANSACTION_READ_UNCOMMITTED));
  }

  @Test
  void serializationFailureIsNoDeadLetter() throws Exception {
    var bothHaveRead = new CountDownLatch(2);
    MessageHandler handler =
        (message, tx) -> {
          seen.add(bank.balance(tx, id));
          bothHaveRead.countDown();
          bothHaveRead.await();
          bank.credit(tx, id);
        };
    var consumer =
        source
            .builder(inbox)
            .isolation(Connection.TRANSACTION_SERIALIZABLE)
            .maxAttempts(1)
            .start(handler);
    try (consumer) {
      source.send("a", "1");
      source.send("b", "2");
      Database.until(() -> rows("inbox", "consumer") + rows("inbox_dead", "consumer") == 2);
    }
    assertEquals(2, bank.committedBalance(id));
    assertTrue(seen.size() > 2, "one handler ran again");
  }

  @ParameterizedTest
  @ValueSource(
      ints = {
        Connection.TRANSACTION_READ_COMMITTED,
        Connection.TRANSACTION_REPEATABLE_READ,
        Connection.TRANSACTION_SERIALIZABLE
      })
  void claimSkipsAConcurrentDuplicate(int level) throws Exception {
    String waits =
        server == Server.MYSQL
            ? "select count(*) from information_schema.processlist where db = database() and info"
                + " like 'insert%outbox_inbox%'"
            : "select count(*) from pg_stat_activity where datname = current_database() and"
                + " wait_event_type = 'Lock'";
    var consumer = source.builder(inbox).isolation(level).start((message, tx) -> seen.add(message));
    try (consumer;
        Connection rival = bank.pool.getConnection()) {
      Database.until(() -> consumer.health().isHealthy());
      rival.setAutoCommit(false);
      inbox.accept(rival, UUID.nameUUIDFromBytes(MemorySource.bytes("1")));
      var acknowledged = source.send("k", "1");
      Database.until(() -> bank.outside.queryForObject(waits, int.class) > 0);
      rival.commit();
      acknowledged.get();
    }
    assertEquals(List.of(), seen);
  }

  @Test
  void usesTheApplicationsSessions() throws Exception {
    String tenant = server == Server.MYSQL ? "select @tenant" : "show bank.tenant";
    var hooked = ThreadLocal.withInitial(() -> library == Library.JDBC);
    if (bank.manager instanceof ConfigurableTransactionManager manager) {
      manager.addListener(
          new TransactionExecutionListener() {
            @Override
            public void beforeBegin(TransactionExecution transaction) {
              hooked.set(true);
            }
          });
    }
    inBothKindsOfHandler(null, tx -> seen.add(Server.column(tx, tenant) + " " + hooked.get()));
    assertEquals(List.of("[acme] true", "[acme] true"), seen);
  }

  @Test
  void locksChangedRowsBeforeEnqueue() throws Exception {
    Outbox outbox = new Outbox().withRowLocks();
    Message message = Message.of(id, 1);
    List<TransactionalWork<Exception>> calls =
        List.of(
            tx -> outbox.enqueue(tx, message),
            tx -> outbox.enqueueMany(tx, List.of(message)),
            tx -> outbox.enqueueOnce(tx, message, id, Duration.ofHours(1)),
            tx -> outbox.setTimer(tx, Timer.after(id, Duration.ofHours(1), message)),
            tx -> outbox.cancelTimer(tx, id));
    List<String> accounts = calls.stream().map(call -> bank.open()).toList();
    inbox.handle(
        UUID.randomUUID(),
        tx -> {
          for (var call : calls) {
            String account = accounts.get(seen.size());
            bank.credit(tx, account);
            call.run(tx);
            seen.add(bank.isLocked("account", "id", account));
          }
        });
    assertEquals(List.of(true, true, true, true, true), seen);
  }

  @Test
  void kitStaysInsideARollbackFixture() throws Exception {
    bank.rolledBack(tx -> {
      TestOutbox kit =
          library == Library.JDBC
              ? TestOutbox.start(outbox, tx)
              : TestOutbox.start(outbox, bank.transactions);
      kit.subscribe(this::creditAndFailOnce, id);
      outbox.enqueue(tx, id, 1);
      bank.credit(tx, id);
      assertThrows(IOException.class, kit::drain);
      assertEquals(1, bank.balance(tx, id));
      assertEquals(1, kit.drainTwice());
      assertEquals(2, bank.balance(tx, id));
    });
    assertEquals(0, bank.committedBalance(id));
    assertEquals(0, rows("message", "topic"));
  }

  @Test
  void leavesItsArgumentsUnchanged() throws Exception {
    Message message = Message.of(id, 1).type("credited").header("x", "y");
    String before;
    try (Connection connection = bank.pool.getConnection()) {
      before = session(connection);
    }
    inBothKindsOfHandler(Connection.TRANSACTION_SERIALIZABLE, tx -> outbox.enqueue(tx, message));
    assertEquals(Map.of("x", "y"), message.headers);
    assertNull(message.id);
    assertSessions(before, bank.pool.getHikariPoolMXBean().getTotalConnections());
  }

  @Test
  void injectedServiceWritesOnce() throws Exception {
    var consumer = source.builder(inbox).start(this::creditAndFailOnce);
    try (consumer) {
      source.send("k", "1");
      Database.until(() -> rows("inbox", "consumer") == 1);
      source.send("k", "1").get();
    }
    assertEquals(List.of(1, 2), seen.stream().distinct().toList());
    assertEquals(1, bank.committedBalance(id));
  }

  private void creditAndFailOnce(ReceivedMessage message, Connection tx) throws Exception {
    seen.add(message.attempt());
    bank.credit(tx, id);
    // This flushes, so that the rollback has a write to undo.
    outbox.enqueue(tx, "credits", 1);
    if (message.attempt() == 1) {
      throw new IOException();
    }
  }

  private void inBothKindsOfHandler(Integer level, TransactionalWork<Exception> work)
      throws Exception {
    for (boolean closing : new boolean[] {false, true}) {
      var broker = new MemorySource();
      var builder = level == null ? broker.builder(inbox) : broker.builder(inbox).isolation(level);
      var consumer =
          closing
              ? builder.startWithoutTransaction((message, delivery) -> delivery.transaction(work))
              : builder.start((message, tx) -> work.run(tx));
      try (consumer) {
        broker.send("k", String.valueOf(closing)).get();
      }
    }
  }

  /** MySQL shows only the session's level, so this checks whether a later commit is visible. */
  private int effectiveIsolation(Connection tx) throws SQLException {
    int before = bank.balance(tx, id);
    bank.outside.update("update account set balance = balance + 1 where id = ?", id);
    return bank.balance(tx, id) == before
        ? Connection.TRANSACTION_REPEATABLE_READ
        : Connection.TRANSACTION_READ_COMMITTED;
  }

  /** It holds each connection, so that the pool returns another one next. */
  private void assertSessions(String expected, int count) throws SQLException {
    try (Connection connection = bank.pool.getConnection()) {
      assertEquals(expected, session(connection));
      if (count > 1) {
        assertSessions(expected, count - 1);
      }
    }
  }

  private String session(Connection connection) throws SQLException {
    String timeout =
        server == Server.MYSQL ? "select @@innodb_lock_wait_timeout" : "show statement_timeout";
    return server.settings(connection)
        + Server.column(connection, timeout)
        + connection.unwrap(Connection.class).getTransactionIsolation();
  }

  private int rows(String table, String column) {
    String sql = "select count(*) from %s where %s = ?".formatted(server.table(table), column);
    return bank.outside.queryForObject(sql, int.class, id);
  }
}

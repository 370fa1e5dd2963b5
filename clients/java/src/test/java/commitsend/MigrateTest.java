package commitsend;

import static commitsend.Database.execute;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.sql.Connection;
import java.sql.SQLException;
import java.time.Duration;
import java.util.List;
import java.util.concurrent.Callable;
import java.util.concurrent.Executors;
import javax.sql.DataSource;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.EnumSource;

class MigrateTest {
  private final Outbox outbox = new Outbox();

  /** Fails unless the schema is current. */
  static void assertCurrent(Connection connection) throws SQLException {
    Outbox outbox = new Outbox().withoutTransactionCheck();
    outbox.setTimer(connection, Timer.after("t", Duration.ZERO, Message.of("t", 1)));
    assertTrue(outbox.cancelTimer(connection, "t"));
  }

  @ParameterizedTest
  @EnumSource(names = {"POSTGRES", "MYSQL"})
  void concurrentCallsInstallInOneDatabaseAndInSeveral(Server server) throws Exception {
    DataSource shared = server.create();
    List<Callable<Object>> calls =
        List.of(shared, shared, server.create()).stream()
            .<Callable<Object>>map(pool ->
                () -> {
                  outbox.migrate(pool);
                  try (Connection connection = pool.getConnection()) {
                    return outbox.withoutTransactionCheck().enqueue(connection, "t", 1);
                  }
                })
            .toList();
    var threads = Executors.newCachedThreadPool();
    for (var call : threads.invokeAll(calls)) {
      call.get();
    }
    threads.shutdown();
    try (Connection connection = shared.getConnection()) {
      String count = "select count(*) from " + server.table("message");
      assertEquals(List.of("2"), Server.column(connection, count));
      if (server == Server.POSTGRES) {
        execute(
            connection,
            "alter table outbox.destination drop constraint destination_config_readable");
      }
      String row = " (name, config, paused, publisher) values ('d', '{}', false, 'd')";
      execute(connection, "insert into " + server.table("destination") + row);
      try (var log = new LogLines("")) {
        TestOutbox.start(outbox, connection);
        assertTrue(log.has("a relay will deliver the test's messages"));
      }
      var error =
          assertThrows(IllegalStateException.class, () -> TestOutbox.reset(outbox, connection));
      assertTrue(error.getMessage().startsWith("reset rejects a store that has destinations"));
      assertEquals(List.of("2"), Server.column(connection, count));
    }
  }

  @ParameterizedTest
  @EnumSource(names = {"POSTGRES", "MYSQL"})
  void upgradeLeavesTheSessionAlone(Server server) throws Exception {
    try (Connection tx = server.create().getConnection()) {
      server.installOldSchema(tx);
      assertThrows(SQLException.class, () -> assertCurrent(tx));
      tx.setAutoCommit(false);
      String before = server.settings(tx);
      outbox.migrate(tx);
      tx.commit();
      assertEquals(before, server.settings(tx));
      assertCurrent(tx);
      var recorder = OutboxRecorder.start(outbox, tx);
      outbox.enqueue(tx, "t", 1);
      outbox.migrate(tx);
      tx.rollback();
      assertEquals(List.of(), recorder.messages());
    }
  }

  @Test
  void failureOnMySqlRestoresTheSessionAndReleasesTheLock() throws Exception {
    try (Connection connection = Server.MYSQL.create().getConnection()) {
      execute(connection, "create table outbox_migrations (version int)");
      String before = Server.MYSQL.settings(connection);
      assertThrows(SQLException.class, () -> outbox.migrate(connection));
      assertEquals(before, Server.MYSQL.settings(connection));
      assertEquals(List.of("0"), Server.column(connection, "select release_all_locks()"));
    }
  }

  @ParameterizedTest
  @EnumSource(names = {"POSTGRES", "MYSQL"})
  void newerVersionIsRejectedBeforeAnyChange(Server server) throws Exception {
    try (Connection connection = server.create().getConnection()) {
      var error =
          assertThrows(IllegalArgumentException.class, () -> outbox.migrate(connection, 999));
      assertThrows(SQLException.class, () -> assertCurrent(connection));
      String own = error.getMessage().replaceAll(".* has version (\\d+) .*", "$1");
      // The tool records the migration as applied, so a fake must not skip it.
      FakeOutbox fake = FakeOutbox.start();
      try (fake) {
        outbox.migrate(connection, Integer.parseInt(own));
      }
      assertCurrent(connection);
    }
  }

  @Test
  void anotherSchemaIsRejected() {
    assertThrows(
        IllegalStateException.class, () -> outbox.withSchema("x").migrate(Database.SHARED.pool));
  }
}

package commitsend;

import static commitsend.Database.execute;
import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import com.zaxxer.hikari.HikariDataSource;
import commitsend.spring.SpringOutbox;
import commitsend.spring.SpringTransactions;
import java.net.URI;
import java.nio.file.Files;
import java.nio.file.Path;
import java.sql.Connection;
import java.sql.DriverManager;
import java.sql.SQLException;
import java.time.Duration;
import java.time.Instant;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.UUID;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.FutureTask;
import org.junit.jupiter.api.AfterAll;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.Test;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.jdbc.datasource.DataSourceTransactionManager;
import org.springframework.orm.jpa.JpaTransactionManager;
import org.springframework.orm.jpa.LocalContainerEntityManagerFactoryBean;
import org.springframework.orm.jpa.SharedEntityManagerCreator;
import org.springframework.orm.jpa.persistenceunit.PersistenceManagedTypes;
import org.springframework.orm.jpa.vendor.HibernateJpaVendorAdapter;

/** Connector/J and JPA on a real MySQL or MariaDB. The connections' latin1 must not matter. */
class MySqlTest {
  private static final String TEXT = "Zü🦀 '\"\\";
  private static final String DATABASE = Database.unique();
  private static final HikariDataSource pool = new HikariDataSource();
  private static Connection admin;

  private final JdbcTemplate jdbc = new JdbcTemplate(pool);
  private final String name = Database.unique();
  private final Outbox outbox = new Outbox();
  private final Inbox inbox = new Inbox(name, pool);
  private final MemorySource source = new MemorySource();

  @BeforeAll
  static void install() throws Exception {
    var server = URI.create(System.getenv("OUTBOX_TEST_MYSQL_URL"));
    String url = "jdbc:mysql://" + server.getRawAuthority() + "/";
    var script = new StringBuilder("create database " + DATABASE + "; use " + DATABASE);
    script.append("; set names utf8mb4 collate utf8mb4_bin, sql_mode = 'STRICT_ALL_TABLES';\n");
    try (var files = Files.list(Path.of("../../migrations/mysql"))) {
      for (Path file : files.sorted().toList()) {
        script.append(
            Files.readString(file).replaceAll("(?m)^delimiter .*", "").replace("$$", ";"));
      }
    }
    script.append("create table outbox_migrations (version int, additive boolean);");
    script.append("create table effect (id serial, test text, value text);");
    script.append("create table slot (id int auto_increment primary key, n int);");
    script.append("insert into slot (n) values (0)").append(", (0)".repeat(99));
    admin = DriverManager.getConnection(url + "?allowMultiQueries=true");
    try (var statement = admin.createStatement()) {
      statement.setEscapeProcessing(false);
      statement.execute(script.toString());
    }
    pool.setJdbcUrl(url + DATABASE + "?characterEncoding=ISO-8859-1");
    pool.setMinimumIdle(0);
  }

  @AfterAll
  static void drop() throws SQLException {
    pool.close();
    execute(admin, "drop database " + DATABASE);
    admin.close();
  }

  private List<String> effects() {
    return jdbc.queryForList("select value from effect where test = ?", String.class, name);
  }

  /** The rival has written more than the handler, so it wins. */
  private static void deadlock(Connection tx) throws Exception {
    try (Connection rival = pool.getConnection()) {
      rival.setAutoCommit(false);
      execute(rival, "update slot set n = n + 1 where id > 1");
      execute(tx, "update slot set n = n + 1 where id = 1");
      var waiting =
          new FutureTask<Void>(() -> {
            execute(rival, "update slot set n = n + 1 where id = 1");
            return null;
          });
      new Thread(waiting).start();
      try {
        execute(tx, "update slot set n = n + 1 where id = 2");
      } finally {
        waiting.get();
      }
    }
  }

  @Test
  void setsTimersEnqueuesOnceAndErases() throws SQLException {
    CallsTest.expectTimers(pool);
    CallsTest.expectOnceAndErase(pool);
  }

  @Test
  void onlyTheStoreLimitsThePayload() throws SQLException {
    try (Connection tx = pool.getConnection()) {
      tx.setAutoCommit(false);
      execute(tx, "call outbox_set_payload_limit(2097152)");
      CallsTest.expectLargePayload(tx);
    }
  }

  @Test
  void storesEveryFieldSinglyAndInABatch() throws SQLException {
    Instant at = Instant.parse("2100-01-02T03:04:05.000006Z");
    Duration hour = Duration.ofHours(1);
    UUID id = UUID.randomUUID();
    var sent =
        List.of(
            Message.of("orders", new byte[] {0, -1})
                .key(TEXT)
                .header("h", TEXT)
                .contentType("a/b")
                .id(id)
                .deliverAfter(at)
                .expiresAt(at.plus(hour)),
            Message.of("orders", TEXT).delay(hour).expiresIn(hour.plus(hour)),
            Message.tombstone("orders").key(new byte[] {-1}));
    var recorder = OutboxRecorder.start(outbox, admin);
    Instant before = Instant.now();
    var ids = new ArrayList<UUID>();
    try (Connection tx = pool.getConnection()) {
      assertThrows(NoTransactionException.class, () -> outbox.enqueue(tx, "orders", 1));
      tx.setAutoCommit(false);
      outbox.enqueue(tx, "orders", "lost");
      var error = assertThrows(SQLException.class, () -> outbox.enqueue(tx, "a b", 1));
      assertTrue(error.getMessage().contains("invalid character"), error.getMessage());
      tx.rollback();
      ids.addAll(outbox.enqueueMany(tx, sent));
      for (Message message : sent) {
        ids.add(outbox.enqueue(tx, message));
      }
      tx.commit();
    }
    List<EnqueuedMessage> stored = recorder.messages();
    assertEquals(ids, stored.stream().map(EnqueuedMessage::id).toList());
    for (int i : new int[] {0, 3}) {
      EnqueuedMessage full = stored.get(i);
      assertEquals(
          List.of(id, TEXT, Map.of("h", TEXT), "a/b", at, at.plus(hour)),
          List.of(
              full.id(),
              full.key(),
              full.headers(),
              full.contentType(),
              full.deliverAfter(),
              full.expiresAt()));
      assertArrayEquals(new byte[] {0, -1}, full.payload());
      EnqueuedMessage delayed = stored.get(i + 1);
      assertEquals(List.of(7, 2), List.of(delayed.id().version(), delayed.id().variant()));
      assertEquals(TEXT, Envelope.text(delayed.payload()));
      assertNull(delayed.key());
      assertTrue(delayed.deliverAfter().isAfter(before.plus(hour)));
      assertEquals(delayed.deliverAfter().plus(hour), delayed.expiresAt());
      assertEquals("/w==", stored.get(i + 2).key());
      assertEquals(0, stored.get(i + 2).payload().length);
    }
  }

  @Test
  void joinsJpaTransactionsAndPrunesAndReportsThroughThem() throws Exception {
    var factory = new LocalContainerEntityManagerFactoryBean();
    factory.setDataSource(pool);
    factory.setJpaVendorAdapter(new HibernateJpaVendorAdapter());
    factory.setManagedTypes(PersistenceManagedTypes.of(SpringTest.Effect.class.getName()));
    factory.afterPropertiesSet();
    var entities = SharedEntityManagerCreator.createSharedEntityManager(factory.getObject());
    var transactions = new SpringTransactions(pool, new JpaTransactionManager(factory.getObject()));
    var recorder = OutboxRecorder.start(outbox, admin);
    jdbc.update("insert into outbox_inbox values (?, 'old', '2000-01-01')", name);
    var builder = source.builder(new Inbox(name, transactions)).inboxRetention(Duration.ofDays(1));
    var consumer =
        builder.start((message, tx) -> {
          var effect = new SpringTest.Effect();
          effect.test = name;
          entities.persist(effect);
          effect.value = "attempt " + message.attempt();
          new SpringOutbox(pool, outbox).enqueue("orders", message.attempt());
          assertEquals(2, message.attempt());
        });
    try (consumer) {
      source.send("k", "1").join();
      String both = "select 1 from outbox_inbox_pruned join outbox_inbox_consumer using (consumer)";
      Database.until(() -> !jdbc.queryForList(both + " where consumer = ?", name).isEmpty());
      Database.until(() -> !effects().isEmpty());
    } finally {
      factory.destroy();
    }
    assertEquals(List.of("attempt 2"), effects());
    assertEquals(List.of(2), recorder.messages().stream().map(m -> m.json(Integer.class)).toList());
    assertEquals(
        1, jdbc.queryForList("select 1 from outbox_inbox where consumer = ?", name).size());
  }

  @Test
  void deadlockAndLostConnectionAreRetriedAndADuplicateIsSkipped() throws Exception {
    var attempts = new CopyOnWriteArrayList<Integer>();
    var consumer =
        source
            .builder(inbox)
            .start((message, tx) -> {
              attempts.add(message.attempt());
              Database.addEffect(tx, name, "a");
              switch (attempts.size()) {
                case 1 -> deadlock(tx);
                case 2 -> execute(tx, "kill connection_id()");
                default -> {}
              }
            });
    try (consumer) {
      source.send("k", "1");
      Database.until(() -> !effects().isEmpty());
      source.send("k", "1").join();
    }
    assertEquals(List.of(1, 2, 3), attempts);
    assertEquals(List.of("a"), effects());
  }

  @Test
  void handlerThatFailsOrIgnoresADeadlockIsDeadLettered() throws InterruptedException {
    var letters = new CountDownLatch(2);
    var consumer =
        source
            .builder(inbox)
            .maxAttempts(2)
            .onDeadLetter(letter -> letters.countDown())
            .start((message, tx) -> {
              if (message.json(Integer.class) == 1) {
                throw new IllegalStateException(TEXT);
              }
              assertEquals(
                  1213, assertThrows(SQLException.class, () -> deadlock(tx)).getErrorCode());
              Database.addEffect(tx, name, "after the deadlock");
            });
    try (consumer) {
      source.send("k", "1").join();
      source.send("k", "2").join();
      letters.await();
    }
    String sql =
        "select concat_ws(' ', record_key, payload, attempts, error) from outbox_inbox_dead where"
            + " consumer = ? order by id";
    List<String> dead = jdbc.query(sql, (row, n) -> Envelope.text(row.getBytes(1)), name);
    assertEquals("k 1 2 java.lang.IllegalStateException: " + TEXT, dead.get(0));
    assertTrue(dead.get(1).contains("its transaction had ended"), dead.get(1));
    assertEquals(List.of(), effects());
  }

  @Test
  void enqueueInAFinishedSpringTransactionIsRejected() throws SQLException {
    var recorder = OutboxRecorder.start(outbox, admin);
    List<UUID> accepted = FinishedTransactions.check(pool, new DataSourceTransactionManager(pool));
    assertEquals(accepted, recorder.messages().stream().map(EnqueuedMessage::id).toList());
  }

  @Test
  void missingSchemaHasAHint() throws SQLException {
    try (Connection tx = pool.getConnection()) {
      tx.setAutoCommit(false);
      tx.setCatalog("mysql");
      var error = assertThrows(SQLException.class, () -> inbox.accept(tx, UUID.randomUUID()));
      tx.setCatalog(DATABASE);
      assertTrue(error.getMessage().contains("outbox init"), error.getMessage());
    }
  }
}

package commitsend;

import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNotEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import commitsend.spring.SpringOutbox;
import java.sql.Connection;
import java.sql.SQLException;
import java.time.Duration;
import java.time.Instant;
import java.time.ZoneId;
import java.time.ZoneOffset;
import java.util.List;
import java.util.Map;
import java.util.Random;
import java.util.UUID;
import javax.sql.DataSource;
import org.junit.jupiter.api.Test;
import org.springframework.jdbc.datasource.DataSourceTransactionManager;
import org.springframework.transaction.support.TransactionTemplate;

/** Timers, enqueue once, erasure and large payloads. {@link MySqlTest} runs the same checks. */
class CallsTest {
  private static final String TEXT = "Zü🦀 '\"\\?";
  private static final Instant AT = Instant.parse("2100-01-02T03:04:05.000006Z");
  private static final Duration HOUR = Duration.ofHours(1);
  private static final Outbox OUTBOX = new Outbox();

  @Test
  void handlerSetsAndCancelsTimers() throws SQLException {
    expectTimers(Database.SHARED.pool);
  }

  @Test
  void springEnqueuesOnceAndErases() {
    expectOnceAndErase(Database.SHARED.pool);
  }

  @Test
  void onlyTheStoreLimitsThePayload() throws SQLException {
    try (Connection tx = Database.SHARED.begin()) {
      Database.execute(tx, "select outbox.set_payload_limit(2097152)");
      expectLargePayload(tx);
    }
  }

  @Test
  void erasureNamesTheRoleThatItNeeds() throws SQLException {
    try (Connection tx = Database.SHARED.begin()) {
      Database.execute(tx, "set local role outbox_writer");
      var error = assertThrows(SQLException.class, () -> OUTBOX.erase(tx, new Subjects().key(1)));
      assertTrue(error.getMessage().contains("grant outbox_operator"), error.getMessage());
    }
  }

  static void expectTimers(DataSource pool) throws SQLException {
    var inbox = new Inbox(Database.unique(), pool);
    assertTrue(inbox.handle(UUID.randomUUID(), CallsTest::setAndCancel));
    try (Connection outside = pool.getConnection()) {
      assertThrows(NoTransactionException.class, () -> OUTBOX.cancelTimer(outside, "n"));
    }
  }

  private static void setAndCancel(Connection tx) throws SQLException {
    String name = TEXT + Database.unique();
    var recorder = OutboxRecorder.start(OUTBOX, tx);
    var message =
        Message.of("t", new byte[] {0, -1}).key(TEXT).header("h", TEXT).contentType("a/b");
    UUID id = OUTBOX.setTimer(tx, Timer.at(name, AT, message));
    EnqueuedMessage timer = recorder.pendingTimer(name).orElseThrow();
    assertArrayEquals(new byte[] {0, -1}, timer.payload());
    assertEquals(
        List.of(id, "t", TEXT, Map.of("h", TEXT), "a/b", AT),
        List.of(
            timer.id(),
            timer.topic(),
            timer.key(),
            timer.headers(),
            timer.contentType(),
            timer.deliverAfter()));

    Timer tomorrow = Timer.after(name, Duration.ofDays(1), message);
    OUTBOX.setTimer(tx, tomorrow);
    assertEquals(24, hoursUntil(recorder, name));
    OUTBOX.setTimer(tx, tomorrow.maxWait(Duration.ofHours(2)));
    assertEquals(2, hoursUntil(recorder, name));

    Timer daily = Timer.cron(name, "@daily", ZoneId.of("Europe/Berlin"), message);
    id = OUTBOX.setTimer(tx, daily);
    assertEquals(id, OUTBOX.setTimer(tx, daily));
    assertNotEquals(id, OUTBOX.setTimer(tx, Timer.cron(name, "@daily", ZoneOffset.UTC, message)));
    Timer delayed = Timer.at(name, AT, message.delay(HOUR));
    assertThrows(IllegalArgumentException.class, () -> OUTBOX.setTimer(tx, delayed));

    assertTrue(OUTBOX.cancelTimer(tx, name));
    assertFalse(OUTBOX.cancelTimer(tx, name));
    assertTrue(recorder.pendingTimer(name).isEmpty());
  }

  private static long hoursUntil(OutboxRecorder recorder, String name) throws SQLException {
    Instant due = recorder.pendingTimer(name).orElseThrow().deliverAfter();
    return Duration.between(Instant.now(), due).plusMinutes(30).toHours();
  }

  static void expectOnceAndErase(DataSource pool) {
    var outbox = new SpringOutbox(pool, OUTBOX);
    String key = TEXT + Database.unique();
    assertThrows(NoTransactionException.class, () -> outbox.cancelTimer(key));
    new TransactionTemplate(new DataSourceTransactionManager(pool))
        .executeWithoutResult(status -> {
          status.setRollbackOnly();
          UUID id = UUID.randomUUID();
          var first = Message.of("t", 1).key(key).id(id).delay(HOUR);
          assertEquals(id, outbox.enqueueOnce(first, key, HOUR));
          assertEquals(id, outbox.enqueueOnce(Message.of("t", 2).key(key), key, HOUR));
          UUID other = outbox.enqueueOnce(Message.of("u", 3), key, HOUR);
          outbox.enqueue(Message.of("v", 4).header("user", key));
          outbox.setTimer(Timer.at(key, AT, Message.of("t", 5).key(key)));

          var subjects = new Subjects().key(key).header("user", key).id(other).topic("t");
          Erased preview = outbox.previewErase(subjects);
          assertEquals(new Erased(1, preview.unsent(), 1, 0, 0, 0), preview);
          Erased erased = outbox.erase(subjects.topic("u").topic("v"));
          assertEquals(new Erased(3, erased.unsent(), 1, 0, 0, 0), erased);
          assertFalse(outbox.cancelTimer(key));
        });
  }

  static void expectLargePayload(Connection tx) throws SQLException {
    byte[] payload = new byte[2 << 20];
    new Random(1).nextBytes(payload);
    var recorder = OutboxRecorder.start(OUTBOX, tx);
    UUID id = OUTBOX.enqueue(tx, "t", payload);
    var stored = recorder.messages().stream().filter(each -> each.id().equals(id)).findFirst();
    assertArrayEquals(payload, stored.orElseThrow().payload());
  }
}

package commitsend;

import static commitsend.Database.execute;
import static java.time.Duration.ofHours;
import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNotEquals;
import static org.junit.jupiter.api.Assertions.assertSame;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.IOException;
import java.sql.Connection;
import java.sql.SQLException;
import java.time.ZoneOffset;
import java.util.ArrayList;
import java.util.EnumMap;
import java.util.List;
import java.util.Map;
import java.util.UUID;
import javax.sql.DataSource;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.Parameter;
import org.junit.jupiter.params.ParameterizedClass;
import org.junit.jupiter.params.provider.EnumSource;

/** The same behavior on PostgreSQL, on MySQL, and with the fake on H2. */
@ParameterizedClass
@EnumSource(Server.class)
class TestOutboxTest {
  private static final Map<Server, DataSource> POOLS = new EnumMap<>(Server.class);

  @Parameter Server server;
  private final Outbox outbox = new Outbox();
  private final List<String> calls = new ArrayList<>();
  private Connection tx;
  private TestOutbox test;

  @BeforeEach
  void begin() throws SQLException {
    FakeOutbox fake = server == Server.H2 ? FakeOutbox.start() : null;
    if (!POOLS.containsKey(server)) {
      POOLS.put(server, server.create());
      try (Connection connection = POOLS.get(server).getConnection()) {
        outbox.migrate(connection);
        execute(connection, "create table effect (name varchar(99))");
      }
    }
    tx = POOLS.get(server).getConnection();
    tx.setAutoCommit(false);
    test = fake != null ? fake.handleOn(tx) : TestOutbox.start(outbox, tx);
  }

  @AfterEach
  void rollBack() throws SQLException {
    if (test instanceof FakeOutbox fake) {
      fake.close();
    }
    tx.close();
  }

  private void apply(ReceivedMessage message, Connection tx) throws SQLException {
    calls.add(Envelope.text(message.payload()));
    execute(tx, "insert into effect values ('" + Envelope.text(message.payload()) + "')");
  }

  private List<String> effects() throws SQLException {
    return Server.column(tx, "select name from effect order by name");
  }

  @Test
  void drainFollowsAChainAndSkipsADuplicateId() throws Exception {
    test.subscribe((message, tx) -> outbox.enqueue(tx, "invoices", "c"), "orders")
        .subscribe(this::apply, "orders", "invoices");
    UUID id = outbox.enqueue(tx, "orders", "a");
    outbox.enqueueMany(tx, List.of(Message.of("orders", "b").id(id), Message.of("later", "d")));
    assertEquals(3, test.drain());
    assertEquals(0, test.drain());
    assertEquals(1, test.subscribe(this::apply, "later").drain());
    assertEquals(List.of("a", "c", "d"), calls);
    assertEquals(4, test.enqueued().size());
    tx.rollback();
    assertEquals(List.of(), effects());
  }

  @Test
  void handlerGetsWhatAConsumerWould() throws Exception {
    var got = new ArrayList<ReceivedMessage>();
    test.subscribeBatch((messages, tx) -> got.addAll(messages), "orders");
    byte[] key = {0, -1};
    UUID id = outbox.enqueue(tx, Message.of("orders", 1).type("a").key(key).header("x", "ü"));
    outbox.enqueue(tx, Message.tombstone("orders").key(1));
    assertEquals(2, test.drain());
    ReceivedMessage first = got.get(0);
    assertEquals(
        List.of(id, "orders", "a", "ü", "application/json", 1),
        List.of(
            first.id(),
            first.topic(),
            first.type(),
            first.headers().get("x"),
            first.contentType(),
            first.attempt()));
    assertArrayEquals(key, first.key());
    assertTrue(got.get(1).isTombstone());
  }

  @Test
  void failedHandlerIsRolledBackAndTriedAtTheNextDrain() throws Exception {
    var error = new IOException();
    MessageHandler failsOnce =
        (message, tx) -> {
          apply(message, tx);
          outbox.enqueue(tx, "next", message.attempt());
          outbox.cancelTimer(tx, "t");
          if (message.attempt() == 1) {
            throw error;
          }
        };
    test.subscribe(failsOnce, "orders");
    outbox.setTimer(tx, Timer.after("t", ofHours(1), Message.of("x", 1)));
    outbox.enqueue(tx, "orders", "a");
    assertSame(error, assertThrows(IOException.class, test::drain));
    assertEquals(List.of(), effects());
    assertEquals(1, test.enqueued().size());
    assertTrue(test.pendingTimer("t").isPresent());
    assertEquals(1, test.drain());
    assertEquals(List.of("a"), effects());
    assertEquals(2, test.enqueued().get(1).json(int.class));
  }

  @Test
  void handlerCannotCommitTheTestsTransaction() throws Exception {
    test.subscribe((message, tx) -> tx.commit(), "orders");
    outbox.enqueue(tx, "orders", "a");
    assertThrows(IllegalStateException.class, test::drain);
  }

  @Test
  void drainTwiceRepeatsOnlyOutsideEffects() throws Exception {
    test.subscribe(this::apply, "orders", "next");
    test.subscribe((message, tx) -> outbox.enqueue(tx, "next", "b"), "orders");
    outbox.enqueue(tx, "orders", "a");
    assertEquals(3, test.drainTwice());
    assertEquals(List.of("a", "a", "b", "b"), calls);
    assertEquals(List.of("a", "b"), effects());
  }

  @Test
  void withoutAnOpenTransactionEachHandlerCommits() throws Exception {
    test.subscribe(this::apply, "orders");
    outbox.setTimer(tx, Timer.after("t", ofHours(0), Message.of("orders", "a")));
    tx.setAutoCommit(true);
    assertEquals(1, test.drainTwice());
    assertTrue(tx.getAutoCommit());
    assertEquals(List.of("a"), effects());
    execute(tx, "delete from effect");
    test.reset();
  }

  @Test
  void advanceMovesDelaysExpiryAndDedupWindows() throws Exception {
    test.subscribe(this::apply, "orders");
    outbox.enqueue(tx, Message.of("orders", "delayed").delay(ofHours(3)));
    outbox.enqueue(tx, Message.of("orders", "expired").expiresIn(ofHours(1)));
    Message once = Message.of("other", 1);
    UUID first = outbox.enqueueOnce(tx, once, "k", ofHours(3));
    test.advance(ofHours(2));
    assertEquals(first, outbox.enqueueOnce(tx, once, "k", ofHours(3)));
    outbox.enqueue(tx, Message.of("orders", "second").delay(ofHours(2)));
    assertEquals(0, test.drain());
    test.advance(ofHours(1));
    assertEquals(1, test.drain());
    assertNotEquals(first, outbox.enqueueOnce(tx, once, "k", ofHours(3)));
    test.advance(ofHours(1));
    test.drain();
    assertEquals(List.of("delayed", "second"), calls);
  }

  @Test
  void timersFireInOrderUnderTheirIds() throws Exception {
    test.subscribe(this::apply, "orders");
    outbox.setTimer(tx, Timer.after("a", ofHours(2), Message.of("orders", "late")));
    Message early = Message.of("orders", "early").type("e").key(1);
    outbox.setTimer(tx, Timer.after("ü", ofHours(1), early));
    UUID id = outbox.setTimer(tx, Timer.after("ü", ofHours(9), early).maxWait(ofHours(1)));
    UUID cron =
        outbox.setTimer(tx, Timer.cron("c", "@hourly", ZoneOffset.UTC, Message.of("orders", "c")));
    assertEquals(0, test.drain());
    test.advance(ofHours(2));
    assertEquals(2, test.drain());
    assertFalse(outbox.cancelTimer(tx, "ü"));
    EnqueuedMessage fired = test.enqueued().get(0);
    assertEquals(List.of(id, "e", "1"), List.of(fired.id(), fired.type(), fired.key()));
    test.fireTimer("c");
    test.fireTimer("c");
    test.drain();
    assertEquals(List.of("early", "late", "c", "c"), calls);
    assertNotEquals(cron, test.enqueued().get(2).id());
    assertThrows(IllegalArgumentException.class, () -> test.fireTimer("a"));
  }

  @Test
  void resetDeletesEverythingButSubscribers() throws Exception {
    var inbox = new Inbox("billing", POOLS.get(server));
    test.subscribe(this::apply, "orders");
    Message message = Message.of("orders", "a").id(UUID.randomUUID());
    for (int round = 0; round < 2; round++) {
      assertTrue(inbox.accept(tx, outbox.enqueueOnce(tx, message, "k", ofHours(1))));
      assertFalse(inbox.accept(tx, message.id));
      outbox.setTimer(tx, Timer.after("t", ofHours(1), message));
      assertEquals(1, test.drain());
      test.reset();
      assertEquals(List.of(), test.enqueued());
      assertFalse(outbox.cancelTimer(tx, "t"));
    }
  }
}

package commitsend;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import commitsend.Bank.Account;
import commitsend.Bank.Library;
import java.sql.SQLException;
import java.sql.Savepoint;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.UUID;
import java.util.concurrent.FutureTask;
import java.util.stream.IntStream;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.AfterParameterizedClassInvocation;
import org.junit.jupiter.params.BeforeParameterizedClassInvocation;
import org.junit.jupiter.params.Parameter;
import org.junit.jupiter.params.ParameterizedClass;
import org.junit.jupiter.params.provider.EnumSource;
import org.springframework.dao.DataAccessException;
import org.springframework.transaction.TransactionDefinition;
import org.springframework.transaction.support.TransactionSynchronization;
import org.springframework.transaction.support.TransactionSynchronizationManager;
import org.springframework.transaction.support.TransactionTemplate;

/** A message about a changed entity is written after the commit's flush, and locks nothing. */
@ParameterizedClass
@EnumSource(names = {"JPA", "HIBERNATE"})
class JpaOrderTest {
  private static Bank bank;

  @Parameter Library library;
  private final String id = bank.open();

  @BeforeParameterizedClassInvocation
  static void start(Library library) throws SQLException {
    bank = new Bank(library, Server.POSTGRES);
  }

  @AfterParameterizedClassInvocation
  static void stop() {
    bank.close();
  }

  @Test
  void eventsHaveTheOrderOfTheUpdates() throws Exception {
    var rival =
        new FutureTask<>(() -> {
          bank.transactions.run(tx -> change(2));
          return null;
        });
    bank.transactions.run(tx -> {
      Isolation.READ_COMMITTED.set(tx);
      change(1);
      assertFalse(bank.isLocked("account", "id", id));
      new Thread(rival).start();
      rival.get();
    });
    assertEquals(1, bank.committedBalance(id));
    assertEquals(List.of("2", "1"), stored());
  }

  @Test
  void newTransactionCanChangeTheSameRow() throws Exception {
    bank.transactions.run(tx -> {
      Isolation.READ_COMMITTED.set(tx);
      change(1);
      separately(() -> change(2));
      assertEquals(List.of("2"), stored());
      enqueue(3);
    });
    assertEquals(List.of("2", "1", "3"), stored());
  }

  @Test
  void rollbackDiscardsTheMessages() throws Exception {
    bank.rolledBack(tx -> change(1));
    bank.transactions.run(tx -> change(2));
    assertEquals(List.of("2"), stored());
    assertEquals(Map.of(), TransactionSynchronizationManager.getResourceMap());
  }

  @Test
  void savepointDiscardsOnlyItsOwnMessages() throws Exception {
    bank.transactions.run(tx -> {
      Savepoint first = tx.setSavepoint();
      change(1);
      tx.rollback(first);
      enqueue(2);
      Savepoint released = tx.setSavepoint();
      enqueue(3);
      tx.releaseSavepoint(released);
      Savepoint afterWrite = tx.setSavepoint();
      // This writes the held messages, and the rollback undoes that too.
      bank.outbox().enqueueOnce(Message.of(id, 4), id, Duration.ofHours(1));
      tx.rollback(afterWrite);
      enqueue(5);
      Savepoint last = tx.setSavepoint();
      enqueue(6);
      tx.rollback(last);
    });
    assertEquals(List.of("2", "3", "5"), stored());
  }

  @Test
  void commitOnTheConnectionLosesNoMessage() throws Exception {
    bank.transactions.run(tx -> {
      change(1);
      tx.commit();
    });
    assertEquals(List.of("1"), stored());
  }

  @Test
  void messageIsCheckedAtOnceAndStoredAsItWas() throws Exception {
    bank.rolledBack(tx -> {
      change(1);
      var error = assertThrows(DataAccessException.class, () -> bank.outbox().enqueue("a b", 1));
      assertEquals(List.of("22023"), Errors.sqlStates(error).toList());
    });
    var returned = new UUID[1];
    bank.transactions.run(tx -> {
      bank.credit(tx, id);
      byte[] payload = {'1'};
      Message message = Message.of(id, payload).key("k").type("t").delay(Duration.ofHours(1));
      returned[0] = bank.outbox().enqueue(message);
      payload[0] = '2';
      message.key("other").header("x", "y");
    });
    String sql =
        "select concat_ws(' ', id, key, headers, deliver_after > now()) from outbox.message where"
            + " topic = ?";
    assertEquals(
        returned[0] + " k {\"ce_type\": \"t\"} t",
        bank.outside.queryForObject(sql, String.class, id));
    assertEquals(List.of("1"), stored());
  }

  @Test
  void everyKindOfEnqueueKeepsItsTurn() throws Exception {
    bank.transactions.run(tx -> {
      change(1);
      bank.outbox().enqueueMany(List.of(Message.of(id, 2), Message.of(id, 3)));
      bank.outbox().withoutRowLocks().enqueue(id, 4);
      bank.outbox().setTimer(Timer.after(id, Duration.ofHours(1), Message.of(id, 0)));
      assertFalse(bank.isLocked("account", "id", id));
      UUID once = bank.outbox().enqueueOnce(Message.of(id, 5), id, Duration.ofHours(1));
      assertEquals(once, bank.outbox().enqueueOnce(Message.of(id, 0), id, Duration.ofHours(1)));
      assertTrue(bank.isLocked("account", "id", id));
      TransactionSynchronizationManager.registerSynchronization(
          new TransactionSynchronization() {
            @Override
            public void beforeCommit(boolean readOnly) {
              enqueue(6);
            }
          });
      bank.entities.find(Account.class, id).listener = () -> enqueue(7);
    });
    assertEquals(List.of("1", "2", "3", "4", "5", "6", "7", "7"), stored());
  }

  @Test
  void helpersSeeHeldMessages() throws Exception {
    bank.rolledBack(tx -> {
      OutboxRecorder recorder = OutboxRecorder.start(new Outbox(), tx);
      TestOutbox kit = TestOutbox.start(new Outbox(), bank.transactions);
      change(1);
      assertEquals(1, recorder.messages().size());
      change(2);
      assertEquals(2, kit.enqueued().size());
    });
  }

  @Test
  void withoutAChangeItWritesAtOnceUntilLookingCostsTooMuch() throws Exception {
    String count = "select count(*) from outbox.message where topic = '" + id + "'";
    bank.transactions.run(tx -> {
      bank.entities.find(Account.class, id);
      enqueue(0);
      assertEquals(List.of("1"), Server.column(tx, count));
      for (int n = 1; n < 200; n++) {
        var account = new Account();
        account.id = id + n;
        bank.entities.persist(account);
        enqueue(n);
      }
      assertTrue(Integer.parseInt(Server.column(tx, count).get(0)) < 200);
    });
    assertEquals(IntStream.range(0, 200).mapToObj(String::valueOf).toList(), stored());
  }

  @Test
  void consumerSaysOnceThatAServiceLeftItsTransaction() throws Exception {
    var source = new MemorySource();
    MessageHandler handler =
        (message, tx) -> {
          if (message.keyText().equals("joins")) {
            change(1);
            TransactionSynchronizationManager.registerSynchronization(
                new TransactionSynchronization() {
                  @Override
                  public void afterCommit() {
                    separately(() -> {});
                  }
                });
          } else {
            separately(() -> {});
          }
        };
    var consumer = source.builder(new Inbox(id, bank.transactions)).start(handler);
    try (consumer;
        var log = new LogLines(id)) {
      source.send("joins", "1").get();
      assertEquals(List.of("1"), stored());
      assertEquals(0, log.count("does not join"));
      source.send("leaves", "2").get();
      source.send("leaves", "3").get();
      assertEquals(1, log.count("does not join"));
    }
  }

  private void change(int balance) {
    bank.entities.find(Account.class, id).balance = balance;
    enqueue(balance);
  }

  private void enqueue(int payload) {
    bank.outbox().enqueue(id, payload);
  }

  private static void separately(Runnable work) {
    var separate = new TransactionTemplate(bank.manager);
    separate.setPropagationBehavior(TransactionDefinition.PROPAGATION_REQUIRES_NEW);
    separate.executeWithoutResult(status -> work.run());
  }

  private List<String> stored() {
    String sql =
        "select convert_from(payload, 'UTF8') from outbox.message where topic = ? order by seq";
    return bank.outside.queryForList(sql, String.class, id);
  }
}

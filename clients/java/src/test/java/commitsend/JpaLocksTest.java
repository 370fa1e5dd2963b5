package commitsend;

import static org.junit.jupiter.api.Assertions.assertDoesNotThrow;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import commitsend.Bank.Account;
import commitsend.Bank.Card;
import commitsend.Bank.Library;
import java.sql.SQLException;
import org.hibernate.FlushMode;
import org.hibernate.Session;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.AfterParameterizedClassInvocation;
import org.junit.jupiter.params.BeforeParameterizedClassInvocation;
import org.junit.jupiter.params.Parameter;
import org.junit.jupiter.params.ParameterizedClass;
import org.junit.jupiter.params.provider.EnumSource;
import org.springframework.dao.OptimisticLockingFailureException;

/**
 * With row locks, an enqueue locks the rows of changed entities, and leaves their writes to the
 * commit.
 */
@ParameterizedClass
@EnumSource(names = {"JPA", "HIBERNATE"})
class JpaLocksTest {
  private static Bank bank;

  @Parameter Library library;
  private final String id = bank.open();

  @BeforeParameterizedClassInvocation
  static void start(Library library) throws SQLException {
    bank = new Bank(library, Server.POSTGRES);
    bank.outside.execute(
        "create table if not exists card (issuer uuid, number int, version int, account_id text not"
            + " null); create or replace view summary as select distinct id from account");
  }

  @AfterParameterizedClassInvocation
  static void stop() {
    bank.close();
  }

  @Test
  void onlyWhatTheCommitWouldWriteOnThisConnectionIsLocked() throws Exception {
    bank.rolledBack(tx -> {
      bank.entities.find(Account.class, id);
      bank.outbox().withRowLocks().enqueue(id, 1);
      bank.credit(tx, id);
      bank.outbox().withoutRowLocks().enqueue(id, 1);
      new JdbcTransactions(bank.pool)
          .run(other -> new Outbox().withRowLocks().enqueue(other, id, 1));
      Session session = bank.entities.unwrap(Session.class);
      session.setHibernateFlushMode(FlushMode.MANUAL);
      bank.outbox().withRowLocks().enqueue(id, 1);
      assertFalse(bank.isLocked("account", "id", id));
      session.setHibernateFlushMode(FlushMode.COMMIT);
      session.doWork(own -> new Outbox().withRowLocks().enqueue(own, id, 1));
      assertTrue(bank.isLocked("account", "id", id));
      assertEquals(0, bank.balance(tx, id));
    });
  }

  @Test
  void entityListenerCanEnqueue() throws Exception {
    bank.transactions.run(tx -> {
      bank.entities.find(Account.class, id).listener =
          () -> bank.outbox().withRowLocks().enqueue(id, 1);
      bank.credit(tx, id);
    });
    String messages = "select count(*) from outbox.message where topic = ?";
    assertEquals(2, bank.outside.queryForObject(messages, int.class, id));
    assertEquals(1, bank.committedBalance(id));
  }

  @Test
  void entitiesCanBeCompletedAfterTheEnqueue() throws Exception {
    Card issued = issue();
    var account = new Account();
    bank.transactions.run(tx -> {
      Card changed = bank.entities.find(Card.class, issued.id);
      changed.account = null;
      bank.outbox().withRowLocks().enqueue(id, 1);
      assertTrue(bank.isLocked("card", "issuer", issued.id.issuer()));
      changed.account = bank.entities.find(Account.class, id);
    });
    bank.transactions.run(tx -> {
      bank.entities.find(Card.class, issued.id).account = account;
      account.id = bank.outbox().withRowLocks().enqueue(id, 1).toString();
      assertTrue(bank.isLocked("card", "issuer", issued.id.issuer()));
      bank.entities.persist(account);
      bank.outbox().withRowLocks().enqueue(id, 1);
      assertEquals(
          0, Server.column(tx, "select 1 from account where id = '" + account.id + "'").size());
    });
    String version = "select version from card where account_id = ?";
    assertEquals(1, bank.outside.queryForObject(version, int.class, account.id));
  }

  @Test
  void versionConflictIsThrownAtTheCommit() throws Exception {
    Card issued = issue();
    TransactionalWork<Exception> removal =
        tx -> {
          Isolation.READ_COMMITTED.set(tx);
          bank.entities.remove(bank.entities.find(Card.class, issued.id));
          bank.outside.update("update card set version = 1 where account_id = ?", id);
          assertDoesNotThrow(() -> bank.outbox().withRowLocks().enqueue(id, 1));
          assertTrue(bank.isLocked("card", "account_id", id));
        };
    assertThrows(OptimisticLockingFailureException.class, () -> bank.transactions.run(removal));
  }

  @Test
  void tableThatCannotBeLockedOnlyWarns() throws Exception {
    try (var log = new LogLines("Summary")) {
      bank.transactions.run(tx -> {
        bank.entities.remove(bank.entities.find(Bank.Summary.class, id));
        bank.outbox().withRowLocks().enqueue(id, 1);
      });
      assertTrue(log.has("Hint: call EntityManager.flush()"));
    }
    assertTrue(bank.outside.queryForList("select 1 from account where id = ?", id).isEmpty());
  }

  private Card issue() throws SQLException {
    var card = new Card();
    bank.transactions.run(tx -> {
      card.account = bank.entities.find(Account.class, id);
      bank.entities.persist(card);
    });
    return card;
  }
}

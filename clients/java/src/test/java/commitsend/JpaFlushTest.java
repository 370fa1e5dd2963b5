package commitsend;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;

import commitsend.Bank.Account;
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
import org.springframework.dao.DataIntegrityViolationException;

/** When an enqueue must not flush, and what its flush throws. */
@ParameterizedClass
@EnumSource(names = {"JPA", "HIBERNATE"})
class JpaFlushTest {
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
  void onlyWhatTheCommitWouldWriteOnThisConnectionIsFlushed() throws Exception {
    bank.rolledBack(
        tx -> {
          bank.credit(tx, id);
          bank.outbox().withoutFlush().enqueue(id, 1);
          new JdbcTransactions(bank.pool).run(other -> new Outbox().enqueue(other, id, 1));
          Session session = bank.entities.unwrap(Session.class);
          session.setHibernateFlushMode(FlushMode.MANUAL);
          bank.outbox().enqueue(id, 1);
          assertEquals(0, bank.balance(tx, id));
          session.setHibernateFlushMode(FlushMode.COMMIT);
          bank.outbox().enqueue(id, 1);
          assertEquals(1, bank.balance(tx, id));
          bank.credit(tx, id);
          session.doWork(own -> new Outbox().enqueue(own, id, 1));
          assertEquals(2, bank.balance(tx, id));
        });
  }

  @Test
  void entityListenerCanEnqueue() throws Exception {
    bank.transactions.run(
        tx -> {
          bank.entities.find(Account.class, id).listener = () -> bank.outbox().enqueue(id, 1);
          bank.credit(tx, id);
        });
    String messages = "select count(*) from outbox.message where topic = ?";
    assertEquals(2, bank.outside.queryForObject(messages, int.class, id));
    assertEquals(1, bank.committedBalance(id));
  }

  @Test
  void flushThrowsSpringsException() throws Exception {
    bank.rolledBack(
        tx -> {
          var duplicate = new Account();
          duplicate.id = id;
          bank.entities.persist(duplicate);
          assertThrows(DataIntegrityViolationException.class, () -> bank.outbox().enqueue(id, 1));
        });
  }
}

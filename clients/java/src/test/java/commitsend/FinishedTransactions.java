package commitsend;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;

import commitsend.spring.SpringOutbox;
import commitsend.spring.SpringTransactions;
import java.util.ArrayList;
import java.util.List;
import java.util.UUID;
import java.util.concurrent.CompletableFuture;
import javax.sql.DataSource;
import org.springframework.aop.framework.ProxyFactory;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.transaction.PlatformTransactionManager;
import org.springframework.transaction.TransactionDefinition;
import org.springframework.transaction.TransactionManager;
import org.springframework.transaction.interceptor.MatchAlwaysTransactionAttributeSource;
import org.springframework.transaction.interceptor.TransactionInterceptor;
import org.springframework.transaction.support.TransactionSynchronization;
import org.springframework.transaction.support.TransactionSynchronizationManager;
import org.springframework.transaction.support.TransactionTemplate;

/** Enqueues in each of Spring's transaction callbacks, in each way to reach a transaction. */
final class FinishedTransactions {
  private enum Phase {
    BEFORE_COMMIT,
    AFTER_COMMIT,
    AFTER_COMPLETION,
    AFTER_ROLLBACK
  }

  private final PlatformTransactionManager manager;

  private FinishedTransactions(PlatformTransactionManager manager) {
    this.manager = manager;
  }

  /** Asserts that the unsafe enqueues throw. Returns the ids of the others, in order. */
  static List<UUID> check(DataSource pool, PlatformTransactionManager manager) {
    var spring = new FinishedTransactions(manager);
    var outbox = new SpringOutbox(pool, new Outbox());
    var inbox = new Inbox(Database.unique(), new SpringTransactions(pool, manager));
    var joining = new TransactionTemplate(manager);
    var separate = new TransactionTemplate(manager);
    separate.setPropagationBehavior(TransactionDefinition.PROPAGATION_REQUIRES_NEW);
    Runnable rejected =
        () -> assertThrows(NoTransactionException.class, () -> outbox.enqueue("t", 1));
    var ids = new ArrayList<UUID>();
    Runnable accepted = () -> ids.add(outbox.enqueue("t", 1));

    spring.in(Phase.BEFORE_COMMIT, accepted);
    for (Phase phase : List.of(Phase.AFTER_COMMIT, Phase.AFTER_COMPLETION, Phase.AFTER_ROLLBACK)) {
      spring.in(
          phase,
          () -> {
            rejected.run();
            new JdbcTemplate(pool).execute("select 1");
            rejected.run();
            spring.transactional(rejected).run();
            assertThrows(
                NoTransactionException.class,
                () -> joining.execute(status -> outbox.enqueue("t", 1)));
            assertThrows(
                NoTransactionException.class, () -> inbox.handle(UUID.randomUUID(), tx -> {}));
            separate.executeWithoutResult(status -> accepted.run());
            separate.executeWithoutResult(status -> spring.transactional(accepted).run());
          });
    }
    assertEquals(7, ids.size());
    return ids;
  }

  /** Does what {@code @Transactional} does. */
  private Runnable transactional(Runnable work) {
    TransactionManager transactions = manager;
    var proxy = new ProxyFactory(work);
    proxy.addAdvice(
        new TransactionInterceptor(transactions, new MatchAlwaysTransactionAttributeSource()));
    return (Runnable) proxy.getProxy();
  }

  private void in(Phase phase, Runnable work) {
    // Spring swallows the errors of afterCompletion, so this future carries them.
    var begun = new CompletableFuture<Void>();
    CompletableFuture<Void> done = begun.thenRun(work);
    var callback =
        new TransactionSynchronization() {
          @Override
          public void beforeCommit(boolean readOnly) {
            if (phase == Phase.BEFORE_COMMIT) {
              begun.complete(null);
            }
          }

          @Override
          public void afterCommit() {
            if (phase == Phase.AFTER_COMMIT) {
              begun.complete(null);
            }
          }

          @Override
          public void afterCompletion(int status) {
            begun.complete(null);
          }
        };
    new TransactionTemplate(manager)
        .executeWithoutResult(status -> {
          TransactionSynchronizationManager.registerSynchronization(callback);
          if (phase == Phase.AFTER_ROLLBACK) {
            status.setRollbackOnly();
          }
        });
    done.join();
  }
}

package commitsend.spring;

import commitsend.NoTransactionException;
import java.sql.Connection;
import java.sql.SQLException;
import java.sql.Statement;
import java.util.Iterator;
import java.util.UUID;
import javax.sql.DataSource;
import org.springframework.core.Ordered;
import org.springframework.jdbc.UncategorizedSQLException;
import org.springframework.jdbc.datasource.ConnectionHolder;
import org.springframework.jdbc.datasource.DataSourceTransactionManager;
import org.springframework.jdbc.datasource.JdbcTransactionObjectSupport;
import org.springframework.transaction.TransactionStatus;
import org.springframework.transaction.interceptor.TransactionAspectSupport;
import org.springframework.transaction.support.DefaultTransactionStatus;
import org.springframework.transaction.support.TransactionSynchronization;
import org.springframework.transaction.support.TransactionSynchronizationManager;
import org.springframework.transaction.support.TransactionSynchronizationUtils;

/**
 * Checks that Spring will commit what is written to a data source on this thread.
 *
 * <p>Spring's flags do not show that: they stay set in {@code afterCommit}, and a method that joins
 * the finished transaction in {@code afterCompletion} sets them again. Nor does the server, which
 * cannot distinguish a finished transaction from one that has not run a statement yet. So the call
 * stack shows whether such a callback is running.
 */
final class BoundTransaction {
  private static final StackWalker STACK =
      StackWalker.getInstance(StackWalker.Option.RETAIN_CLASS_REFERENCE);

  private final DataSource dataSource;
  private final Manager manager;

  /** A running callback: the class that implements it, and the phase. */
  private record Callback(Class<?> type, boolean afterCommit) {}

  BoundTransaction(DataSource dataSource) {
    this.dataSource = dataSource;
    manager = new Manager(dataSource);
  }

  /**
   * Returns whether the transaction covers a bound connection of the data source. JdbcTemplate
   * binds one in any transaction. JTA commits that, but another data source's manager does not.
   */
  boolean isBound() {
    return holder() != null
        && (isManaged()
            || TransactionSynchronizationManager.getResourceMap().keySet().stream()
                .noneMatch(key ->
                    key instanceof DataSource other && new BoundTransaction(other).isManaged()));
  }

  /** JpaTransactionManager's connection has neither of these two flags. */
  private boolean isManaged() {
    return holder() != null
        && (!holder().isSynchronizedWithTransaction() || manager.hasTransaction());
  }

  /** The transaction of the innermost {@code @Transactional} method, or null. */
  private static TransactionStatus annotatedStatus() {
    try {
      return TransactionAspectSupport.currentTransactionStatus();
    } catch (org.springframework.transaction.NoTransactionException outsideAnnotatedMethod) {
      return null;
    }
  }

  /** Throws if the bound transaction has finished. */
  void requireUnfinished() {
    if (!TransactionSynchronizationManager.isSynchronizationActive()) {
      throw finished();
    }
    Callback callback = STACK.walk(frames -> innermostCallback(frames.iterator()));
    if (callback == null) {
      return;
    }
    // A new transaction starts without the callbacks of the one that it suspends.
    if (callback.afterCommit
        ? TransactionSynchronizationManager.getSynchronizations().stream()
            .anyMatch(callback.type::isInstance)
        : isJoinedAfterCompletion()) {
      throw finished();
    }
    if (TransactionSynchronizationManager.getSynchronizations().stream()
        .noneMatch(CommitCheck.class::isInstance)) {
      TransactionSynchronizationManager.registerSynchronization(
          new CommitCheck(holder().getConnection()));
    }
  }

  private ConnectionHolder holder() {
    return (ConnectionHolder) TransactionSynchronizationManager.getResource(dataSource);
  }

  private static Callback innermostCallback(Iterator<StackWalker.StackFrame> frames) {
    for (Class<?> callee = null; frames.hasNext(); ) {
      StackWalker.StackFrame frame = frames.next();
      if (frame.getDeclaringClass() == TransactionSynchronizationUtils.class
          && frame.getMethodName().startsWith("invokeAfter")) {
        return new Callback(callee, frame.getMethodName().equals("invokeAfterCommit"));
      }
      callee = frame.getDeclaringClass();
    }
    return null;
  }

  /** A method that joins a transaction gets a new synchronization only after its completion. */
  private boolean isJoinedAfterCompletion() {
    return annotatedStatus() instanceof DefaultTransactionStatus status
        && status.hasTransaction()
        && !status.isNewTransaction()
        && status.isNewSynchronization()
        && status.getTransaction() instanceof JdbcTransactionObjectSupport joined
        && joined.hasConnectionHolder()
        && joined.getConnectionHolder() == holder();
  }

  private static NoTransactionException finished() {
    return new NoTransactionException(
        "Spring's transaction has already committed or rolled back. Hint: use beforeCommit or the"
            + " phase BEFORE_COMMIT, or begin a transaction with Propagation.REQUIRES_NEW");
  }

  /** Exposes a flag of the bound connection that only a transaction manager can read. */
  private static final class Manager extends DataSourceTransactionManager {
    private static final long serialVersionUID = 1L;

    Manager(DataSource dataSource) {
      super(dataSource);
    }

    boolean hasTransaction() {
      return isExistingTransaction(doGetTransaction());
    }
  }

  /**
   * Covers the joins that Spring does not expose, such as a {@code TransactionTemplate}'s. When
   * Spring reports the commit, it asks the server whether the transaction is still open. If so, it
   * rolls back and throws.
   */
  private static final class CommitCheck implements TransactionSynchronization {
    private static final int MYSQL_NO_SUCH_SAVEPOINT = 1305;

    private final Connection tx;
    private final String savepoint = "commitsend_" + UUID.randomUUID().toString().replace("-", "");

    CommitCheck(Connection tx) {
      this.tx = tx;
    }

    @Override
    public int getOrder() {
      return Ordered.HIGHEST_PRECEDENCE;
    }

    @Override
    public void beforeCommit(boolean readOnly) {
      try (Statement statement = tx.createStatement()) {
        if (isOnMySql()) {
          statement.execute("savepoint " + savepoint);
        }
      } catch (SQLException e) {
        throw new UncategorizedSQLException("checking the commit", null, e);
      }
    }

    @Override
    public void afterCommit() {
      boolean open;
      try {
        if (tx.isClosed() || tx.getAutoCommit()) {
          return;
        }
        open = isOpen();
        tx.rollback();
      } catch (SQLException e) {
        throw new UncategorizedSQLException("checking the commit", null, e);
      }
      if (open) {
        throw finished();
      }
    }

    /** MySQL shows no transaction id, but a savepoint lasts only as long as its transaction. */
    private boolean isOnMySql() throws SQLException {
      return tx.getMetaData().getDatabaseProductName().matches("MySQL|MariaDB");
    }

    private boolean isOpen() throws SQLException {
      try (Statement statement = tx.createStatement()) {
        if (isOnMySql()) {
          statement.execute("release savepoint " + savepoint);
          return true;
        }
        return statement
            .executeQuery("select 1 where pg_current_xact_id_if_assigned() is not null")
            .next();
      } catch (SQLException e) {
        if (e.getErrorCode() != MYSQL_NO_SUCH_SAVEPOINT) {
          throw e;
        }
        return false;
      }
    }
  }
}

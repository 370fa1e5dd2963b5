package commitsend;

import java.sql.Connection;
import java.sql.SQLException;
import java.sql.Savepoint;
import java.util.Objects;
import java.util.concurrent.atomic.AtomicReference;
import java.util.function.Supplier;

/** Runs a test helper's work in the test's open transaction, or else in one of its own. */
final class TestDatabase {
  private Connection connection;

  /** Returns null if there are none. */
  private Supplier<TransactionRunner> transactions = () -> null;

  /** Rolls a handler back, like a crash before the commit. */
  private static final class Crash extends RuntimeException {
    private static final long serialVersionUID = 1L;
  }

  TestDatabase use(Connection connection) {
    this.connection = Objects.requireNonNull(connection, "connection");
    return this;
  }

  TestDatabase use(Supplier<TransactionRunner> transactions) {
    this.connection = null;
    this.transactions = transactions;
    return this;
  }

  boolean isInTransaction() throws SQLException {
    return connection != null
        ? !connection.getAutoCommit()
        : SpringHooks.INSTANCE.isInTransaction();
  }

  <T> T query(ConsumerDatabase.Query<T> query) throws SQLException {
    var result = new AtomicReference<T>();
    run(
        null,
        tx -> {
          JpaHooks.INSTANCE.prepareWrite(tx, RowLocks.NEVER);
          result.set(query.run(tx));
        });
    return result.get();
  }

  /**
   * Runs a handler, and rolls it back if it fails or {@code crash} is set.
   *
   * @param own the transactions of the handler's consumer, or null
   */
  void handle(
      TestStore store, TransactionRunner own, TransactionalWork<Exception> handler, boolean crash)
      throws Exception {
    boolean open = isInTransaction();
    // A handler starts with an empty persistence context, and its rollback spares the test's work.
    JpaHooks.INSTANCE.flushAll();
    JpaHooks.INSTANCE.clearAll();
    try (var guard = new Guard()) {
      TransactionalWork<Exception> work =
          tx -> {
            guard.run(tx, handler);
            JpaHooks.INSTANCE.flushAll();
            if (crash) {
              throw new Crash();
            }
          };
      store.<Exception>atomically(() -> inSavepoint(own, work, open));
    } catch (Crash expected) {
      // The caller runs the handler again.
    } finally {
      JpaHooks.INSTANCE.clearAll();
    }
  }

  private void inSavepoint(TransactionRunner own, TransactionalWork<Exception> work, boolean open)
      throws Exception {
    var failure = new AtomicReference<Throwable>();
    this.<Exception>run(
        own,
        tx -> {
          Savepoint savepoint = tx.setSavepoint();
          try {
            work.run(tx);
            release(tx, savepoint);
          } catch (Exception | Error e) {
            if (!open) {
              throw e;
            }
            // The runner must not see the error: it would doom the test's transaction.
            failure.set(e);
            try {
              tx.rollback(savepoint);
            } catch (SQLException rollbackError) {
              e.addSuppressed(rollbackError);
            }
          }
        });
    if (failure.get() instanceof Error error) {
      throw error;
    }
    if (failure.get() instanceof Exception exception) {
      throw exception;
    }
  }

  private static void release(Connection tx, Savepoint savepoint) throws SQLException {
    try {
      tx.releaseSavepoint(savepoint);
    } catch (SQLException e) {
      throw Inbox.ABORTED.equals(e.getSQLState()) ? Inbox.ignoredError(e) : e;
    }
  }

  private <E extends Exception> void run(TransactionRunner own, TransactionalWork<E> work)
      throws SQLException, E {
    if (connection != null && connection.getAutoCommit()) {
      JdbcTransactions.runOn(connection, work);
    } else if (connection != null) {
      work.run(connection);
    } else {
      // A consumer's plain JDBC transactions could not join the test's.
      TransactionRunner shared =
          own == null || own instanceof JdbcTransactions ? transactions.get() : null;
      TransactionRunner runner = shared != null ? shared : own;
      (runner != null ? runner : new JdbcTransactions(NoDatabase.SOURCE)).run(work);
    }
  }
}

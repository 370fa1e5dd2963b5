package commitsend;

import java.sql.Connection;
import java.sql.SQLException;
import java.util.Objects;
import javax.sql.DataSource;

/** Runs each transaction on a connection that it borrows from a data source. */
final class JdbcTransactions implements TransactionRunner {
  private final DataSource dataSource;

  JdbcTransactions(DataSource dataSource) {
    this.dataSource = Objects.requireNonNull(dataSource, "dataSource");
  }

  @Override
  public DataSource monitoredPool() {
    return dataSource;
  }

  @Override
  public <E extends Exception> void run(TransactionalWork<E> work) throws SQLException, E {
    try (Connection tx = dataSource.getConnection()) {
      runOn(tx, work);
    }
  }

  static <E extends Exception> void runOn(Connection tx, TransactionalWork<E> work)
      throws SQLException, E {
    boolean autoCommit = tx.getAutoCommit();
    tx.setAutoCommit(false);
    try {
      work.run(tx);
      tx.commit();
    } catch (Throwable e) {
      try {
        tx.rollback();
        tx.setAutoCommit(autoCommit);
      } catch (SQLException rollbackError) {
        e.addSuppressed(rollbackError);
      }
      throw e;
    }
    tx.setAutoCommit(autoCommit);
  }
}

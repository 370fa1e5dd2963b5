package commitsend.spring;

import commitsend.NoTransactionException;
import commitsend.TransactionRunner;
import commitsend.TransactionalWork;
import java.sql.Connection;
import java.sql.SQLException;
import java.util.Objects;
import javax.sql.DataSource;
import org.springframework.jdbc.datasource.DataSourceUtils;
import org.springframework.jdbc.datasource.TransactionAwareDataSourceProxy;
import org.springframework.transaction.PlatformTransactionManager;
import org.springframework.transaction.TransactionDefinition;
import org.springframework.transaction.TransactionStatus;
import org.springframework.transaction.support.TransactionSynchronizationManager;

/**
 * Runs an inbox's work in a Spring transaction, which repositories and {@code @Transactional}
 * methods join. It joins the current transaction if there is one. Every exception rolls back,
 * including a checked one.
 */
public final class SpringTransactions implements TransactionRunner {
  private final DataSource dataSource;
  private final PlatformTransactionManager manager;

  /** {@code dataSource} must be the one that {@code manager} uses. */
  public SpringTransactions(DataSource dataSource, PlatformTransactionManager manager) {
    this.dataSource = target(dataSource);
    this.manager = Objects.requireNonNull(manager, "manager");
  }

  /** Returns the data source under which transaction managers bind their connection. */
  static DataSource target(DataSource dataSource) {
    return dataSource instanceof TransactionAwareDataSourceProxy proxy
        ? proxy.getTargetDataSource()
        : Objects.requireNonNull(dataSource, "dataSource");
  }

  @Override
  public <E extends Exception> void run(TransactionalWork<E> work) throws SQLException, E {
    TransactionStatus status = manager.getTransaction(TransactionDefinition.withDefaults());
    try {
      runOnBoundConnection(work);
    } catch (Throwable e) {
      try {
        manager.rollback(status);
      } catch (RuntimeException rollbackError) {
        e.addSuppressed(rollbackError);
      }
      throw e;
    }
    manager.commit(status);
  }

  private <E extends Exception> void runOnBoundConnection(TransactionalWork<E> work)
      throws SQLException, E {
    if (!TransactionSynchronizationManager.hasResource(dataSource)) {
      throw new NoTransactionException(
          "the transaction manager did not begin a transaction on this DataSource. Hint: pass the"
              + " DataSource that the manager uses. A JpaTransactionManager also needs a JpaDialect"
              + " that exposes the JDBC connection, such as HibernateJpaDialect");
    }
    Connection tx = DataSourceUtils.doGetConnection(dataSource);
    try {
      work.run(tx);
    } finally {
      DataSourceUtils.releaseConnection(tx, dataSource);
    }
  }
}

package commitsend;

import commitsend.MySqlEnqueue.Encoded;
import jakarta.persistence.EntityManager;
import jakarta.transaction.Synchronization;
import java.sql.Connection;
import java.sql.SQLException;
import java.util.List;
import java.util.UUID;
import org.hibernate.FlushMode;
import org.hibernate.engine.spi.SessionImplementor;
import org.springframework.transaction.support.TransactionSynchronization;
import org.springframework.transaction.support.TransactionSynchronizationManager;

/**
 * Writes a transaction's messages after the flush with which Hibernate commits. Its updates have
 * locked their rows by then, so each row's events have the order of its updates. An earlier flush
 * or lock would change the application's order of locks.
 */
final class HibernateCommit implements Synchronization {
  /** After looking at this many entities for a change, it holds messages without looking. */
  private static final int EXAMINED_MAX = 10_000;

  /** A session compares by identity. */
  private record Key(Object session) {}

  final HeldMessages messages = new HeldMessages();

  private final SessionImplementor session;
  private long examined;
  private boolean registered;
  private boolean flushed;

  private HibernateCommit(SessionImplementor session) {
    this.session = session;
  }

  /** Returns that of the current transaction, or null if it has not needed one. */
  static HibernateCommit find(EntityManager entities) {
    return (HibernateCommit)
        TransactionSynchronizationManager.getResource(new Key(entities.getDelegate()));
  }

  /** Returns null with another provider, or if JTA commits. */
  static HibernateCommit start(EntityManager entities) {
    if (!(entities.getDelegate() instanceof SessionImplementor session)
        || session.getTransactionCoordinator().getTransactionCoordinatorBuilder().isJta()
        || !TransactionSynchronizationManager.isSynchronizationActive()) {
      return null;
    }
    var commit = new HibernateCommit(session);
    var key = new Key(session);
    TransactionSynchronizationManager.bindResource(key, commit);
    TransactionSynchronizationManager.registerSynchronization(
        new TransactionSynchronization() {
          @Override
          public void afterCompletion(int status) {
            TransactionSynchronizationManager.unbindResourceIfPossible(key);
          }
        });
    return commit;
  }

  boolean canHold() {
    return !flushed && !messages.isFull();
  }

  /** Returns whether the commit may update a row that this transaction has not locked yet. */
  boolean mayUpdate(Connection tx) {
    if (session.getHibernateFlushMode() == FlushMode.MANUAL) {
      return false;
    }
    examined += session.getPersistenceContextInternal().getNumberOfManagedEntities();
    return examined > EXAMINED_MAX || HibernateLocks.hasChanges(session, tx);
  }

  List<UUID> hold(Connection tx, Schema schema, List<Encoded> batch) throws SQLException {
    if (!registered) {
      session.getTransactionCoordinator().getLocalSynchronizations().registerSynchronization(this);
      registered = true;
    }
    return messages.add(tx, schema, batch);
  }

  @Override
  public void beforeCompletion() {
    flushed = true;
    session.doWork(messages::write);
  }

  @Override
  public void afterCompletion(int status) {
    flushed = true;
  }
}

package commitsend;

import jakarta.persistence.EntityManager;
import java.sql.Connection;
import java.sql.SQLException;
import java.sql.SQLSyntaxErrorException;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.Collections;
import java.util.IdentityHashMap;
import java.util.Map;
import java.util.Set;
import java.util.WeakHashMap;
import org.hibernate.FlushMode;
import org.hibernate.LockMode;
import org.hibernate.engine.spi.EntityEntry;
import org.hibernate.engine.spi.SessionImplementor;
import org.hibernate.engine.spi.Status;
import org.hibernate.persister.entity.AbstractEntityPersister;
import org.springframework.transaction.support.TransactionSynchronization;
import org.springframework.transaction.support.TransactionSynchronizationManager;

/**
 * Locks the rows that Hibernate will update or delete at the commit. A flush would reject an entity
 * that the application completes later, and {@code EntityManager.lock} would check its version.
 * Plain SQL leaves all writes, callbacks and their errors to the commit.
 */
@SuppressWarnings({"deprecation", "removal"}) // Hibernate 6.1 lacks the replacements.
final class HibernateLocks {
  /** Whether the login can lock the table of each entity type. */
  private static final Map<Object, Boolean> LOCKABLE =
      Collections.synchronizedMap(new WeakHashMap<>());

  /** Spring keeps this for exactly one transaction. */
  private static final class Locked implements TransactionSynchronization {
    final Set<Object> entities = Collections.newSetFromMap(new IdentityHashMap<>());
  }

  private final SessionImplementor session;
  private final Connection tx;

  private HibernateLocks(SessionImplementor session, Connection tx) {
    this.session = session;
    this.tx = tx;
  }

  /** Returns whether the commit will update or delete a row that no earlier write has locked. */
  static boolean hasChanges(SessionImplementor session, Connection tx) {
    var locks = new HibernateLocks(session, tx);
    return Arrays.stream(session.getPersistenceContextInternal().reentrantSafeEntityEntries())
        .anyMatch(managed -> locks.needsLock(managed.getKey(), managed.getValue()));
  }

  /** Returns false with another provider. It runs {@code onLock} if there is a row to lock. */
  static boolean lockChanged(EntityManager entities, Connection tx, Runnable onLock)
      throws SQLException {
    if (!(entities.getDelegate() instanceof SessionImplementor session)) {
      return false;
    }
    if (session.getHibernateFlushMode() != FlushMode.MANUAL) {
      new HibernateLocks(session, tx).lockChanged(onLock);
    }
    return true;
  }

  private void lockChanged(Runnable onLock) throws SQLException {
    Set<Object> locked = locked().entities;
    var changed = new ArrayList<Map.Entry<Object, EntityEntry>>();
    for (var managed : session.getPersistenceContextInternal().reentrantSafeEntityEntries()) {
      if (!locked.contains(managed.getKey()) && needsLock(managed.getKey(), managed.getValue())) {
        changed.add(managed);
      }
    }
    if (session.getFactory().getSessionFactoryOptions().isOrderUpdatesEnabled()) {
      // The application relies on this order to avoid deadlocks.
      changed.sort(Map.Entry.comparingByValue(HibernateLocks::compare));
    }
    for (var managed : changed) {
      if (managed.getValue().getPersister() instanceof AbstractEntityPersister type
          && isLockable(type)) {
        onLock.run();
        lock(type, managed.getValue().getId());
      }
      locked.add(managed.getKey());
    }
  }

  private boolean needsLock(Object entity, EntityEntry entry) {
    // No other transaction sees a new row, and an earlier write has locked its own.
    if (!entry.isExistsInDatabase() || entry.getLockMode() == LockMode.WRITE) {
      return false;
    }
    if (entry.getStatus() != Status.MANAGED) {
      return entry.getStatus() == Status.DELETED;
    }
    var type = entry.getPersister();
    Object[] loaded = entry.getLoadedState();
    try {
      return entry.requiresDirtyCheck(entity)
          && (loaded == null
              || type.findDirty(type.getValues(entity), loaded, entity, session) != null);
    } catch (RuntimeException incomplete) {
      // It may refer to an entity that is not saved yet. The commit reports an error that remains.
      return true;
    }
  }

  private void lock(AbstractEntityPersister type, Object id) throws SQLException {
    String condition = String.join(" = ? and ", type.getKeyColumns(0)) + " = ?";
    try (var statement = tx.prepareStatement(select(type, condition))) {
      type.getIdentifierType().nullSafeSet(statement, id, 1, session);
      statement.execute();
    }
  }

  /** A view, or a missing UPDATE privilege, must not abort the application's transaction. */
  private boolean isLockable(AbstractEntityPersister type) throws SQLException {
    if (!LOCKABLE.containsKey(type)) {
      String table = type.getTableName(0);
      boolean isSubselect = table.startsWith("(");
      LOCKABLE.put(
          type,
          !isSubselect && (MySql.is(tx) ? isLockableOnMySql(type) : isLockableOnPostgres(table)));
      if (!LOCKABLE.get(type)) {
        JpaHooks.warn(
            "cannot lock the rows of %s, which has no table that this login may update"
                .formatted(type.getEntityName()));
      }
    }
    return LOCKABLE.get(type);
  }

  private boolean isLockableOnPostgres(String table) throws SQLException {
    String sql =
        "select 1 from pg_catalog.pg_class where oid = to_regclass(?) and relkind in ('r', 'p') and"
            + " has_any_column_privilege(oid, 'update')";
    try (var statement = tx.prepareStatement(sql)) {
      statement.setString(1, table);
      return statement.executeQuery().next();
    }
  }

  /** There, a rejected statement leaves the transaction intact. */
  private boolean isLockableOnMySql(AbstractEntityPersister type) throws SQLException {
    try (var statement = tx.createStatement()) {
      statement.execute(select(type, "false"));
      return true;
    } catch (SQLSyntaxErrorException missingOrDenied) {
      return false;
    }
  }

  /** This is the lock of an UPDATE, which on PostgreSQL does not block foreign key checks. */
  private String select(AbstractEntityPersister type, String condition) throws SQLException {
    return "select 1 from %s where %s for %s"
        .formatted(type.getTableName(0), condition, MySql.is(tx) ? "update" : "no key update");
  }

  private static int compare(EntityEntry a, EntityEntry b) {
    int byType = a.getEntityName().compareTo(b.getEntityName());
    return byType != 0
        ? byType
        : a.getPersister().getIdentifierType().compare(a.getId(), b.getId());
  }

  private static Locked locked() {
    if (!TransactionSynchronizationManager.isSynchronizationActive()) {
      return new Locked();
    }
    for (var registered : TransactionSynchronizationManager.getSynchronizations()) {
      if (registered instanceof Locked locked) {
        return locked;
      }
    }
    var locked = new Locked();
    TransactionSynchronizationManager.registerSynchronization(locked);
    return locked;
  }
}

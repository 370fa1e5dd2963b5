package commitsend;

import commitsend.MySqlEnqueue.Encoded;
import jakarta.persistence.EntityManager;
import java.sql.Connection;
import java.sql.SQLException;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.UUID;
import java.util.concurrent.ConcurrentHashMap;
import java.util.regex.Pattern;
import org.springframework.jdbc.datasource.ConnectionHolder;
import org.springframework.orm.jpa.EntityManagerFactoryInfo;
import org.springframework.orm.jpa.EntityManagerHolder;
import org.springframework.test.context.transaction.TestTransaction;
import org.springframework.transaction.support.TransactionSynchronizationManager;

/** The persistence contexts of this thread's Spring transaction. Does nothing without them. */
class JpaHooks {
  /** The second class came with Spring 6, the first version that uses Jakarta's names. */
  static final JpaHooks INSTANCE =
      Classpath.has("jakarta.persistence.EntityManager")
              && Classpath.has(
                  "org.springframework.orm.jpa.persistenceunit.PersistenceManagedTypes")
          ? Present.create()
          : new JpaHooks();

  private static final Set<String> WARNED = ConcurrentHashMap.newKeySet();

  private static void warnOnce(String problem) {
    if (WARNED.add(problem)) {
      warn(problem);
    }
  }

  static void warn(String problem) {
    String hint =
        ". An entity's events can be out of order. Hint: call EntityManager.flush() before you"
            + " enqueue, and use withoutRowLocks()";
    new Log().write(System.Logger.Level.WARNING, problem + hint, null);
  }

  /**
   * Keeps a row's events in the order of its updates. If JPA will change rows on {@code tx} at the
   * commit, it holds the messages until then. Where it cannot, it calls {@link #prepareWrite}.
   *
   * @return the ids of the held messages, or null if the caller must write them
   */
  List<UUID> hold(Connection tx, Schema schema, List<Encoded> batch, RowLocks locks)
      throws SQLException {
    return null;
  }

  /** Locks the rows that JPA would change on {@code tx}, and then writes the held messages. */
  void prepareWrite(Connection tx, RowLocks locks) throws SQLException {}

  /** Writes all pending changes. */
  void flushAll() {}

  /** Detaches all entities. */
  void clearAll() {}

  private static final class Present extends JpaHooks {
    /** The packages from which a provider calls entity listeners and interceptors. */
    private static final Pattern CALLS_LISTENERS =
        Pattern.compile(
            "org\\.(hibernate\\.(event|action|jpa\\.event|sql\\.results)|eclipse\\.persistence)\\.");

    private static final boolean HAS_SPRING_TEST =
        Classpath.has("org.springframework.test.context.transaction.TestTransaction");

    static JpaHooks create() {
      return new Present();
    }

    @Override
    List<UUID> hold(Connection tx, Schema schema, List<Encoded> batch, RowLocks locks)
        throws SQLException {
      for (Context context : contexts()) {
        if (!context.concerns(tx, locks)) {
          continue;
        }
        HibernateCommit commit = locks == RowLocks.ALWAYS ? null : context.commit(tx);
        if (commit == null || !commit.canHold()) {
          context.prepareWrite(tx, locks);
        } else if (commit.messages.isUsed()
            || !isInListener() && !isInTest() && mayUpdate(commit, tx)) {
          return commit.hold(tx, schema, batch);
        }
      }
      return null;
    }

    @Override
    void prepareWrite(Connection tx, RowLocks locks) throws SQLException {
      for (Context context : contexts()) {
        if (context.concerns(tx, locks)) {
          context.prepareWrite(tx, locks);
        }
      }
    }

    @Override
    void flushAll() {
      contexts().forEach(context -> context.entities.flush());
    }

    @Override
    void clearAll() {
      contexts().forEach(context -> context.entities.clear());
    }

    /** During a load or a flush, the provider's record of changes is inconsistent. */
    private static boolean isInListener() {
      return StackWalker.getInstance()
          .walk(all -> all.anyMatch(at -> CALLS_LISTENERS.matcher(at.getClassName()).lookingAt()));
    }

    private static boolean mayUpdate(HibernateCommit commit, Connection tx) {
      try {
        return commit.mayUpdate(tx);
      } catch (LinkageError otherVersion) {
        return true;
      }
    }

    /**
     * A {@code @Transactional} test has no rival, and may query the messages before it rolls back.
     */
    private static boolean isInTest() {
      return HAS_SPRING_TEST && TestTransaction.isActive();
    }

    private static List<Context> contexts() {
      var contexts = new ArrayList<Context>();
      if (TransactionSynchronizationManager.isActualTransactionActive()) {
        for (var bound : TransactionSynchronizationManager.getResourceMap().entrySet()) {
          if (bound.getValue() instanceof EntityManagerHolder holder && isJoined(holder)) {
            contexts.add(new Context(bound.getKey(), holder.getEntityManager()));
          }
        }
      }
      return contexts;
    }

    private static boolean isJoined(EntityManagerHolder holder) {
      try {
        return holder.getEntityManager().isJoinedToTransaction();
      } catch (IllegalStateException closedOrStateless) {
        return false;
      }
    }
  }

  private record Context(Object factory, EntityManager entities) {
    private static final boolean HAS_HIBERNATE = Classpath.has("org.hibernate.Session");

    private static volatile boolean explainedLocks;

    boolean concerns(Connection tx, RowLocks locks) throws SQLException {
      return (locks != RowLocks.NEVER || holdsMessages())
          && !TransactionSynchronizationManager.isCurrentTransactionReadOnly()
          && writesOn(tx);
    }

    private boolean holdsMessages() {
      try {
        HibernateCommit commit = HAS_HIBERNATE ? HibernateCommit.find(entities) : null;
        return commit != null && commit.messages.isUsed();
      } catch (LinkageError otherVersion) {
        return false;
      }
    }

    /** Returns null if no message can be held. MySQL could not show that a savepoint undid one. */
    HibernateCommit commit(Connection tx) throws SQLException {
      if (!HAS_HIBERNATE || MySql.is(tx)) {
        return null;
      }
      try {
        HibernateCommit commit = HibernateCommit.find(entities);
        return commit != null ? commit : HibernateCommit.start(entities);
      } catch (LinkageError otherVersion) {
        return null;
      }
    }

    void prepareWrite(Connection tx, RowLocks locks) throws SQLException {
      if (locks != RowLocks.NEVER && !Present.isInListener()) {
        lockChanged(tx, locks == RowLocks.ALWAYS ? () -> {} : Context::explainLocks);
      }
      if (holdsMessages()) {
        HibernateCommit.find(entities).messages.write(tx);
      }
    }

    private static void explainLocks() {
      if (!explainedLocks) {
        explainedLocks = true;
        new Log()
            .write(
                System.Logger.Level.WARNING,
                "an enqueue has locked the rows of changed JPA entities to keep their events in"
                    + " order, because its message cannot wait for the commit: on MySQL, under JTA,"
                    + " for enqueueOnce, or after 64 MiB. Such locks can deadlock, or block"
                    + " REQUIRES_NEW. Hint: choose withRowLocks() or withoutRowLocks()",
                null);
      }
    }

    /** On another connection, the locks would block JPA's own writes. */
    private boolean writesOn(Connection tx) throws SQLException {
      Map<Object, Object> bound = TransactionSynchronizationManager.getResourceMap();
      Object own =
          factory instanceof EntityManagerFactoryInfo info ? bound.get(info.getDataSource()) : null;
      for (Object resource : own != null ? List.of(own) : bound.values()) {
        if (resource instanceof ConnectionHolder holder
            && holder.getConnectionHandle() != null
            && origin(holder.getConnection()) == origin(tx)) {
          return true;
        }
      }
      return false;
    }

    private void lockChanged(Connection tx, Runnable onLock) throws SQLException {
      try {
        if (!HAS_HIBERNATE || !HibernateLocks.lockChanged(entities, tx, onLock)) {
          warnOnce("cannot lock changed rows, because the JPA provider is not Hibernate");
        }
      } catch (LinkageError e) {
        warnOnce("cannot lock changed rows with this version of Hibernate: " + e);
      }
    }

    /** Returns the same object for every wrapper of one connection. */
    private static Connection origin(Connection wrapper) throws SQLException {
      var metadata = wrapper.getMetaData();
      // A test's mock has none.
      return metadata == null ? wrapper : metadata.getConnection().unwrap(Connection.class);
    }
  }
}

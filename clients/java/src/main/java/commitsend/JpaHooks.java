package commitsend;

import jakarta.persistence.EntityManager;
import java.sql.Connection;
import java.sql.SQLException;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.regex.Pattern;
import org.springframework.dao.support.DataAccessUtils;
import org.springframework.jdbc.datasource.ConnectionHolder;
import org.springframework.orm.jpa.DefaultJpaDialect;
import org.springframework.orm.jpa.EntityManagerFactoryInfo;
import org.springframework.orm.jpa.EntityManagerHolder;
import org.springframework.orm.jpa.JpaDialect;
import org.springframework.orm.jpa.vendor.HibernateJpaDialect;
import org.springframework.transaction.support.TransactionSynchronizationManager;
import org.springframework.util.ReflectionUtils;

/** The persistence contexts of this thread's Spring transaction. Does nothing without them. */
class JpaHooks {
  /** The second class came with Spring 6, the first version that uses Jakarta's names. */
  static final JpaHooks INSTANCE =
      Classpath.has("jakarta.persistence.EntityManager")
              && Classpath.has(
                  "org.springframework.orm.jpa.persistenceunit.PersistenceManagedTypes")
          ? Present.create()
          : new JpaHooks();

  /**
   * Writes the changes that JPA would write on {@code tx} at the commit. Their row locks then
   * precede the message's seq, so a row's events have the order of its updates.
   */
  void flush(Connection tx) throws SQLException {}

  /** Writes all pending changes. */
  void flushAll() {}

  /** Detaches all entities. */
  void clearAll() {}

  private static final class Present extends JpaHooks {
    /** The packages from which a provider calls entity listeners and interceptors. */
    private static final Pattern CALLS_LISTENERS =
        Pattern.compile(
            "org\\.(hibernate\\.(event|action|jpa\\.event|sql\\.results)|eclipse\\.persistence)\\.");

    static JpaHooks create() {
      return new Present();
    }

    @Override
    void flush(Connection tx) throws SQLException {
      for (Context context : contexts()) {
        if (context.flushesAtCommit() && context.writesOn(tx) && !isInListener()) {
          context.flush();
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

    /** A flush inside a flush would repeat its statements, or call the listener without end. */
    private static boolean isInListener() {
      return StackWalker.getInstance()
          .walk(all -> all.anyMatch(at -> CALLS_LISTENERS.matcher(at.getClassName()).lookingAt()));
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
    boolean flushesAtCommit() {
      return !TransactionSynchronizationManager.isCurrentTransactionReadOnly()
          && !"MANUAL".equals(hibernateFlushMode());
    }

    /** On another connection, the caller could wait for the locks that a flush has taken. */
    boolean writesOn(Connection tx) throws SQLException {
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

    /** Throws what Spring would throw for the same error at the commit. */
    void flush() {
      try {
        entities.flush();
      } catch (RuntimeException e) {
        throw DataAccessUtils.translateIfNecessary(e, dialect());
      }
    }

    private JpaDialect dialect() {
      if (factory instanceof EntityManagerFactoryInfo info) {
        return Objects.requireNonNullElseGet(info.getJpaDialect(), DefaultJpaDialect::new);
      }
      if (hibernateFlushMode() != null) {
        return new HibernateJpaDialect();
      }
      return new DefaultJpaDialect();
    }

    /** Returns null with another provider. Hibernate is not a dependency. */
    private String hibernateFlushMode() {
      Object session = entities.getDelegate();
      var getter = ReflectionUtils.findMethod(session.getClass(), "getHibernateFlushMode");
      if (getter == null) {
        return null;
      }
      ReflectionUtils.makeAccessible(getter);
      return String.valueOf(ReflectionUtils.invokeMethod(getter, session));
    }

    /** Returns the same object for every wrapper of one connection. */
    private static Connection origin(Connection wrapper) throws SQLException {
      var metadata = wrapper.getMetaData();
      // A test's mock has none.
      return metadata == null ? wrapper : metadata.getConnection().unwrap(Connection.class);
    }
  }
}

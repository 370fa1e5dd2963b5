package commitsend;

import java.sql.SQLException;
import java.sql.SQLTransientConnectionException;
import java.util.Map;
import java.util.Objects;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.Semaphore;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import javax.sql.DataSource;

/** Bounds a consumer's share of the connection pool, and reports when the pool is exhausted. */
final class Pool {
  private static final int CONNECTIONS_DEFAULT = 8;
  private static final long LONG_WAIT_NANOS = TimeUnit.SECONDS.toNanos(5);

  private record Usage(int size, int active, int waiting) {}

  private final Settings settings;

  /** Workers without a transaction take one for each connection. Fetches and reports need none. */
  private final Semaphore permits = new Semaphore(0, true);

  /** Since when each of the consumer's threads has waited for a connection. */
  private final Map<Thread, Long> waits = new ConcurrentHashMap<>();

  private final Throttle log = new Throttle();

  Pool(Settings settings) {
    this.settings = settings;
  }

  /** Call this after the first transaction, because a pool may learn its size only then. */
  void start() {
    Usage usage = usage();
    int size = usage == null ? Integer.MAX_VALUE : usage.size;
    int connections = connections(size);
    permits.release(Math.max(1, Math.min(connections, size - 1)));
    if (connections >= size - 1) {
      settings.warn(
          "the connection pool has %d connections and the consumer uses up to %d, which leaves"
                  .formatted(size, connections + 1L)
              + " none for other code"
              + hint());
    }
  }

  void acquirePermit() {
    if (!settings.transactional()) {
      permits.acquireUninterruptibly();
    }
  }

  void releasePermit() {
    if (!settings.transactional()) {
      permits.release();
    }
  }

  void beginWait() {
    waits.put(Thread.currentThread(), System.nanoTime());
  }

  void endWait() {
    waits.remove(Thread.currentThread());
  }

  void reportLongWait() {
    long now = System.nanoTime();
    if (waits.values().stream().noneMatch(since -> now - since > LONG_WAIT_NANOS)
        || reportIfExhausted()) {
      return;
    }
    // A pool hides that the server rejects its new connections, and keeps its borrowers waiting.
    Listener.giveWay(settings);
    if (usage() == null && log.allows()) {
      settings.warn(
          "got no connection for 5 s: the connection pool is exhausted, or cannot connect"
              + hint());
    }
  }

  /** Returns whether the error is a timeout that an exhausted pool explains, and logs that. */
  boolean explains(Throwable error) {
    return (error instanceof TimeoutException
            || Errors.causes(error).anyMatch(SQLTransientConnectionException.class::isInstance))
        && reportIfExhausted();
  }

  private boolean reportIfExhausted() {
    Usage usage = usage();
    boolean exhausted = usage != null && usage.active >= usage.size;
    if (exhausted && log.allows()) {
      settings.warn(
          "the connection pool is exhausted: %d of %d connections are in use, and %d threads wait"
                  .formatted(usage.active, usage.size, usage.waiting)
              + hint());
    }
    return exhausted;
  }

  private int connections(int size) {
    if (settings.transactional()) {
      return settings.workers();
    }
    int usual = Math.max(1, Math.min(CONNECTIONS_DEFAULT, size - 2));
    return Math.min(settings.workers(), Objects.requireNonNullElse(settings.connections(), usual));
  }

  private String hint() {
    return ". Hint: enlarge the pool or lower %s, and take no second connection in a transaction"
        .formatted(settings.transactional() ? "workers" : "connections");
  }

  /** Returns null unless the pool is a started HikariCP, which is not a dependency. */
  private Usage usage() {
    try {
      DataSource source = settings.inbox().transactions.monitoredPool();
      Class<?> type = Class.forName("com.zaxxer.hikari.HikariDataSource");
      if (source == null || !source.isWrapperFor(type)) {
        return null;
      }
      Object hikari = source.unwrap(type);
      var getter = type.getMethod("getHikariPoolMXBean");
      Object counts = getter.invoke(hikari);
      if (counts == null) {
        return null;
      }
      return new Usage(
          (int) type.getMethod("getMaximumPoolSize").invoke(hikari),
          (int) getter.getReturnType().getMethod("getActiveConnections").invoke(counts),
          (int) getter.getReturnType().getMethod("getThreadsAwaitingConnection").invoke(counts));
    } catch (ReflectiveOperationException | SQLException | RuntimeException otherPool) {
      return null;
    }
  }
}

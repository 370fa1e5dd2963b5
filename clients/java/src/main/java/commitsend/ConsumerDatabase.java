package commitsend;

import java.sql.Connection;
import java.sql.SQLException;
import java.time.Duration;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.FutureTask;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.atomic.AtomicReference;

/** Runs a consumer's transactions, and probes whether the database is available. */
final class ConsumerDatabase {
  private static final String TOO_MANY_CONNECTIONS = "53300";
  private static final Duration SLOW_PROBE = Duration.ofSeconds(1);
  private static final Duration PROBE_TIMEOUT = Duration.ofSeconds(10);

  interface Query<T> {
    T run(Connection tx) throws SQLException;
  }

  final InboxFunctions functions;
  final Pool pool;
  volatile boolean onPostgres;
  private final Settings settings;
  private final StopSignal stop;
  private volatile boolean unavailable;

  /** The database itself is unavailable, and not only the pool exhausted. */
  private final AtomicBoolean inOutage = new AtomicBoolean();

  private final AtomicBoolean reportedSeparateWork = new AtomicBoolean();
  private volatile boolean behindPooler;
  private volatile boolean lowersIsolation;
  private volatile String warning;

  ConsumerDatabase(Settings settings, StopSignal stop) {
    this.settings = settings;
    this.stop = stop;
    functions = new InboxFunctions(settings);
    pool = new Pool(settings);
  }

  /** Runs a transaction that may contain a handler. */
  <E extends Exception> void transact(TransactionalWork<E> work) throws SQLException, E {
    TransactionalWork<E> prepared =
        tx -> {
          pool.endWait();
          if (behindPooler) {
            Drivers.POSTGRES_PREPARE_THRESHOLD.call(tx, 0);
          }
          work.run(tx);
        };
    pool.beginWait();
    try {
      settings.inbox().transactions.run(prepared);
    } catch (Exception e) {
      if (Errors.sqlStates(e).anyMatch(TOO_MANY_CONNECTIONS::equals)) {
        Listener.giveWay(settings);
      }
      throw e;
    } finally {
      pool.endWait();
    }
  }

  /** Runs a transaction of the consumer's own. A connection on which it fails is not used again. */
  <T> T query(Query<T> query) throws SQLException {
    var result = new AtomicReference<T>();
    transact(tx -> {
      try {
        if (lowersIsolation) {
          Isolation.READ_COMMITTED.set(tx);
        }
        result.set(query.run(tx));
      } catch (SQLException e) {
        discard(tx);
        throw e;
      }
    });
    return result.get();
  }

  /** Like {@link #query}, within the workers' share of the pool. */
  <T> T queryWithPermit(Query<T> query) throws SQLException {
    pool.acquirePermit();
    try {
      return query(query);
    } finally {
      pool.releasePermit();
    }
  }

  /** Returns false if the schema lacks the query's routine, or the login may not call it. */
  boolean canCall(Query<?> query) throws SQLException {
    try {
      query(query);
      return true;
    } catch (SQLException | RuntimeException e) {
      if (!lacksRoutineOrPrivilege(e)) {
        throw e;
      }
      return false;
    }
  }

  /** Above READ COMMITTED, a fetch on PostgreSQL would conflict with the relay and the handlers. */
  void checkIsolation() throws SQLException {
    try {
      lowersIsolation |=
          query(tx -> {
            if (MySql.is(tx)
                || tx.getTransactionIsolation() <= Connection.TRANSACTION_READ_COMMITTED) {
              return false;
            }
            Isolation.READ_COMMITTED.set(tx);
            return true;
          });
    } catch (SQLException e) {
      // That state means that a hook runs a query in each transaction, which fixes the level.
      if (!Isolation.TOO_LATE.equals(e.getSQLState())) {
        throw e;
      }
    }
  }

  /** Closes the physical connection, so that the pool replaces it. */
  void discard(Connection tx) {
    try {
      if (!tx.isClosed()) {
        tx.abort(Runnable::run);
      }
    } catch (SQLException e) {
      settings.warn("cannot close a connection", e);
    }
  }

  /** Warns once that a handler has called a service which left its transaction. */
  void reportSeparateWork() {
    if (reportedSeparateWork.compareAndSet(false, true)) {
      settings.warn(
          "a handler has called a service that does not join the message's transaction, so a retry"
              + " repeats that service's writes. Hint: unless that is intended, remove REQUIRES_NEW"
              + " or NOT_SUPPORTED, and use the inbox's transaction manager");
    }
  }

  boolean isUnavailable() {
    return unavailable;
  }

  /** Probes until the database works or the consumer stops. */
  void awaitAvailable() throws InterruptedException {
    for (int failures = 1; !stop.isSet() && !probe(); failures++) {
      stop.pauseAfterOutage(failures);
    }
  }

  /** Handles an error outside a handler. It is logged unless it belongs to an outage. */
  void failed(String problem, Throwable error) throws InterruptedException {
    if (isSetupError(error)) {
      stop.fail(error);
    } else if (!stop.isSet() && !pool.explains(error) && !isUnavailable() && probe()) {
      settings.warn(problem, error);
    }
  }

  /** Like {@link #failed}, within the workers' share of the pool. */
  void failedWithPermit(String problem, Throwable error) throws InterruptedException {
    pool.acquirePermit();
    try {
      failed(problem, error);
    } finally {
      pool.releasePermit();
    }
  }

  /** Like {@link #probe}, within the workers' share of the pool. */
  boolean probeWithPermit(Throwable failure) throws InterruptedException {
    pool.acquirePermit();
    try {
      // Hundreds of workers that probed in turn would outlast the outage that made them fail.
      long began = System.nanoTime();
      boolean works = (settings.transactional() || !isUnavailable()) && probe();
      // A pool such as HikariCP hides a short outage: it waits until it can connect again.
      return works && !(isDisconnect(failure) && System.nanoTime() - began > SLOW_PROBE.toNanos());
    } finally {
      pool.releasePermit();
    }
  }

  private static boolean isDisconnect(Throwable error) {
    for (int depth = 0; error != null && depth < 32; depth++, error = error.getCause()) {
      if (error instanceof SQLException e
          && String.valueOf(e.getSQLState()).matches("08...|57P0[123]")) {
        return true;
      }
    }
    return false;
  }

  /** Returns whether the database works. A missing schema or privilege stops the consumer. */
  boolean probe() throws InterruptedException {
    Throwable error = check();
    if (error != null && !(error instanceof TimeoutException)) {
      // The first connection may only have been stale.
      error = check();
    }
    unavailable = error != null;
    if (error == null) {
      if (inOutage.compareAndSet(true, false)) {
        settings.warn("the database is available again");
      }
    } else if (isSetupError(error)) {
      stop.fail(error);
    } else if (!pool.explains(error) && inOutage.compareAndSet(false, true)) {
      settings.metrics().add(Metrics.Count.INBOX_OUTAGES, 1);
      settings.warn("database unavailable; no retry attempts are used", error);
    }
    return error == null;
  }

  /** Returns the error of one check, or null. It runs on its own thread to limit the wait. */
  private Throwable check() throws InterruptedException {
    var task = new FutureTask<>(() -> query(this::checkOn));
    settings.daemons("probe").newThread(task).start();
    try {
      String latest = task.get(PROBE_TIMEOUT.toMillis(), TimeUnit.MILLISECONDS);
      if (latest != null && !latest.equals(warning)) {
        settings.warn(latest);
      }
      warning = latest;
      return null;
    } catch (ExecutionException e) {
      return e.getCause();
    } catch (TimeoutException e) {
      return new TimeoutException("no response within " + PROBE_TIMEOUT.toSeconds() + " s");
    } finally {
      task.cancel(true);
    }
  }

  private String checkOn(Connection tx) throws SQLException {
    int usualTimeout = tx.getNetworkTimeout();
    tx.setNetworkTimeout(Runnable::run, (int) PROBE_TIMEOUT.toMillis());
    detectPooler(tx);
    String result = functions.check(tx);
    tx.setNetworkTimeout(Runnable::run, usualTimeout);
    return result;
  }

  /** Behind a pooler, the next transaction's session lacks the named prepared statements. */
  private void detectPooler(Connection tx) throws SQLException {
    onPostgres = Drivers.isPostgres(tx);
    if (onPostgres && !behindPooler && Drivers.isBehindPooler(tx)) {
      behindPooler = true;
      Drivers.POSTGRES_PREPARE_THRESHOLD.call(tx, 0);
    }
  }

  static boolean isSetupError(Throwable error) {
    return error instanceof NoTransactionException
        || Errors.causes(error).anyMatch(UnsupportedDatabaseException.class::isInstance)
        || lacksRoutineOrPrivilege(error);
  }

  private static boolean lacksRoutineOrPrivilege(Throwable error) {
    return Errors.sqlStates(error).anyMatch(Schema::isSetupError) || MySql.isSetupError(error);
  }
}

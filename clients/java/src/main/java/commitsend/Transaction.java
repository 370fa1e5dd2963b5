package commitsend;

import java.sql.Connection;
import java.sql.SQLException;
import java.util.List;
import java.util.concurrent.CancellationException;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.atomic.AtomicBoolean;

/** The transaction that claims jobs and holds their handler's writes. It records what happened. */
final class Transaction {
  interface Body {
    /** Returns what to run after these verdicts, or null to only commit. Throwing rolls back. */
    TransactionalWork<Exception> choose(List<Verdict> verdicts);
  }

  List<Job> jobs;

  /** Null until the claim has returned. */
  InboxFunctions.Claim claim;

  boolean onMySql;

  /** The handler has received the connection. */
  boolean entered;

  /** The transaction was still the claim's after the handler. */
  boolean verified;

  /** The transaction was no longer the claim's after the handler. */
  boolean ended;

  /** It was the commit that failed, if anything did. */
  boolean committing;

  boolean committed;

  private final Settings settings;
  private final ConsumerDatabase database;
  private final InboxFunctions functions;
  private final Guard guard = new Guard();
  private final AtomicBoolean hasPermit = new AtomicBoolean();
  private final CompletableFuture<Void> terminated = new CompletableFuture<>();

  // These three are guarded by this object. The connection is set until the handler is done with
  // it. The transaction is then finishing, and can no longer be abandoned.
  private Connection connection;
  private boolean finishing;
  private boolean abandoned;

  Transaction(Settings settings, ConsumerDatabase database) {
    this.settings = settings;
    this.database = database;
    functions = database.functions;
  }

  /** It may be called again after a failure, unless the handler has {@link #entered}. */
  void run(List<Job> claimed, Body body) throws Exception {
    jobs = claimed;
    database.pool.acquirePermit();
    hasPermit.set(true);
    try (guard) {
      requireNotAbandoned();
      database.<Exception>transact(tx -> transact(tx, body));
      committed = true;
    } finally {
      releasePermit();
      synchronized (this) {
        finishing = false;
      }
    }
  }

  /** Keeps it from committing. If this returns true, the caller must call {@link #terminate}. */
  synchronized boolean abandon() {
    abandoned |= !finishing;
    return abandoned;
  }

  /** Rolls it back, frees its slot in the pool, and then interrupts the handler's thread. */
  void terminate(Thread handler) {
    Object mySqlSession;
    try {
      mySqlSession = connection == null ? null : disconnect();
    } finally {
      handler.interrupt();
      terminated.complete(null);
    }
    try {
      if (mySqlSession instanceof Long id) {
        database.transact(tx -> MySql.kill(tx, id));
      }
    } catch (SQLException | RuntimeException e) {
      settings.warn("cannot cancel the handler's statement", e);
    } finally {
      releasePermit();
    }
  }

  /** Returns the id of a session that must still be killed, or null. */
  private Object disconnect() {
    // Closing the connection does not stop its statement, which would keep the locks.
    Object mySqlSession = null;
    try {
      Drivers.POSTGRES_CANCEL.call(connection);
      Drivers.MARIADB_CANCEL.call(connection);
      mySqlSession = Drivers.MYSQL_SESSION_ID.call(connection);
    } catch (SQLException e) {
      settings.warn("cannot cancel the handler's statement", e);
    }
    try {
      database.discard(connection);
      connection.close();
    } catch (SQLException alreadyClosed) {
      // A pool tries to roll back the discarded connection.
    }
    return mySqlSession;
  }

  private void transact(Connection tx, Body body) throws Exception {
    hold(tx);
    try {
      claim(tx);
      TransactionalWork<Exception> work = body.choose(claim.verdicts());
      if (work != null) {
        enter();
        SpringHooks.INSTANCE.onSuspend(database::reportSeparateWork);
        guard.run(tx, work);
      }
    } catch (Throwable e) {
      finish();
      if (entered) {
        verifyAfterError(tx);
      }
      throw e;
    }
    finish();
    if (entered) {
      verify(tx);
    }
  }

  private void claim(Connection tx) throws SQLException {
    try {
      onMySql = MySql.is(tx);
      if (settings.isolation() != null) {
        settings.isolation().set(tx);
      }
      claim = functions.claim(tx, jobs);
    } catch (SQLException e) {
      finish();
      if (!Errors.isConflict(e)) {
        database.discard(tx);
      }
      throw e;
    }
  }

  private synchronized void hold(Connection tx) {
    requireNotAbandoned();
    connection = tx;
  }

  private synchronized void enter() {
    requireNotAbandoned();
    entered = true;
  }

  private void finish() {
    synchronized (this) {
      if (!abandoned) {
        connection = null;
        finishing = true;
        return;
      }
    }
    // Pools do not expect two threads to close one connection at once.
    terminated.join();
    requireNotAbandoned();
  }

  private synchronized void requireNotAbandoned() {
    if (abandoned) {
      throw new CancellationException(
          "the handler outlasted handlerTimeout or shutdownTimeout, so it cannot commit");
    }
  }

  private void releasePermit() {
    if (hasPermit.getAndSet(false)) {
      database.pool.releasePermit();
    }
  }

  private void verify(Connection tx) throws SQLException {
    // A framework must run its own commit, to flush and to call its hooks.
    boolean commit =
        !onMySql && settings.inbox().transactions instanceof JdbcTransactions && !tx.isClosed();
    try {
      functions.verify(tx, claim.ticket(), commit);
      committing = true;
    } catch (SQLException e) {
      ended = Errors.isTransactionEnded(e);
      if (Inbox.ABORTED.equals(e.getSQLState())) {
        throw Inbox.ignoredError(e);
      }
      committing = commit && !ended;
      throw e;
    }
  }

  private void verifyAfterError(Connection tx) {
    try {
      functions.verify(tx, claim.ticket(), false);
      verified = true;
      // After a failover, a pooled connection may still lead to the former primary.
      functions.check(tx);
    } catch (SQLException e) {
      ended = Errors.isTransactionEnded(e);
      if (!ended && !Inbox.ABORTED.equals(e.getSQLState())) {
        database.discard(tx);
      }
    }
  }
}

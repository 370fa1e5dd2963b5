package commitsend;

import java.sql.Connection;
import java.sql.SQLException;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.CancellationException;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;

/** One transaction that claims jobs and runs their handler. It records what happened. */
final class Attempt {
  final List<Job> jobs;

  /** Null until the claim has returned. */
  InboxFunctions.Claim claim;

  /** Null if the transaction committed. */
  Throwable error;

  boolean handlerRan;
  boolean onMySql;

  /** The transaction was still the claim's after the handler. */
  boolean verified;

  /** The transaction was no longer the claim's after the handler. */
  boolean ended;

  /** It was the commit that failed, if anything did. */
  boolean committing;

  /** The attempt was rolled back, because an earlier handler of one of its jobs had committed. */
  boolean foundEarlierCommit;

  private final Settings settings;
  private final ConsumerDatabase database;
  private final InboxFunctions functions;
  private final Guard guard = new Guard();
  private final CompletableFuture<Void> terminated = new CompletableFuture<>();

  // These four are guarded by this object. The first two are set while the handler runs.
  private Connection connection;
  private Thread worker;
  private long beganNanos;
  private boolean abandoned;

  Attempt(List<Job> jobs, Settings settings, ConsumerDatabase database) {
    this.jobs = jobs;
    this.settings = settings;
    this.database = database;
    functions = database.functions;
  }

  /** Returns false if the attempt was abandoned. Its jobs then belong to another thread. */
  boolean run(boolean careful) {
    boolean started = careful || jobs.get(0).alone;
    Throwable failure = null;
    Runnable leaveTrace = jobs.size() == 1 ? Tracing.enter(jobs.get(0).envelope.headers) : () -> {};
    try (guard) {
      if (started) {
        database.query(this::start);
      }
      database.<Exception>transact(tx -> transact(tx, started));
    } catch (Throwable e) {
      failure = e;
    } finally {
      leaveTrace.run();
    }
    synchronized (this) {
      if (!abandoned) {
        error = failure;
      }
      return !abandoned;
    }
  }

  Verdict verdict(int index) {
    return claim.verdicts().get(index);
  }

  /** Returns the jobs that were passed to the handler. */
  List<Job> applying() {
    var applying = new ArrayList<Job>(jobs.size());
    for (int i = 0; i < jobs.size(); i++) {
      if (verdict(i) == Verdict.APPLY) {
        applying.add(jobs.get(i));
      }
    }
    return applying;
  }

  /** If this returns true, the caller must call {@link #terminate}. */
  synchronized boolean abandonIfOverdue() {
    long timeout = Backoff.millis(settings.handlerTimeout());
    if (abandoned
        || connection == null
        || TimeUnit.NANOSECONDS.toMillis(System.nanoTime() - beganNanos) < timeout) {
      return false;
    }
    error =
        new TimeoutException(
            "the handler timed out after " + timeout + " ms. Hint: raise handlerTimeout");
    error.setStackTrace(worker.getStackTrace());
    abandoned = true;
    return true;
  }

  /** Keeps the handler from starting. If it is running, the caller must call {@link #terminate}. */
  synchronized boolean abandon() {
    boolean running = !abandoned && connection != null;
    abandoned = true;
    return running;
  }

  /** Rolls back the transaction of an abandoned handler, and frees its slot in the pool. */
  void terminate() {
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
    } finally {
      worker.interrupt();
      terminated.complete(null);
    }
    if (mySqlSession instanceof Long id) {
      try {
        database.transact(tx -> MySql.kill(tx, id));
      } catch (SQLException | RuntimeException e) {
        settings.warn("cannot cancel the handler's statement", e);
      }
    }
  }

  private Void start(Connection tx) throws SQLException {
    identify(tx);
    functions.start(tx, jobs);
    return null;
  }

  private void identify(Connection tx) throws SQLException {
    for (Job job : jobs) {
      Envelope message = job.envelope;
      if (message.positionTime >= 0) {
        message.id = functions.identify(tx, message.id, message.positionTime);
        message.positionTime = -1;
      }
    }
  }

  private void transact(Connection tx, boolean started) throws Exception {
    try {
      onMySql = MySql.is(tx);
      identify(tx);
      claim = functions.claim(tx, jobs, started);
    } catch (SQLException e) {
      database.discard(tx);
      throw e;
    }
    rollBackAfterEarlierCommit();
    var messages = new ArrayList<ReceivedMessage>(jobs.size());
    for (Job job : applying()) {
      messages.add(settings.received(job.envelope, job.attempt()));
    }
    if (messages.isEmpty()) {
      return;
    }
    enterHandler(tx);
    try {
      guard.<Exception>run(tx, guarded -> settings.handler().handle(messages, guarded));
    } catch (Throwable e) {
      leaveHandler();
      verifyAfterError(tx);
      throw e;
    }
    leaveHandler();
    verify(tx);
  }

  /** Such a job needs its dead letter before a later job of its key is applied. */
  private void rollBackAfterEarlierCommit() {
    for (int i = 0; i < jobs.size(); i++) {
      Job job = jobs.get(i);
      // For a deferred message, that commit has also deleted the row.
      if (job.suspectedCommit != null
          && verdict(i) == (job.deferred() ? Verdict.WAITING : Verdict.DUPLICATE)) {
        job.deferral = job.suspectedCommit;
        foundEarlierCommit = true;
      }
    }
    if (foundEarlierCommit) {
      throw new CancellationException();
    }
  }

  private synchronized void enterHandler(Connection tx) {
    if (abandoned) {
      throw new CancellationException();
    }
    handlerRan = true;
    connection = tx;
    worker = Thread.currentThread();
    beganNanos = System.nanoTime();
  }

  private void leaveHandler() {
    synchronized (this) {
      if (!abandoned) {
        connection = null;
        // A handler may leave the interrupt flag set, which would fail the worker's next wait.
        Thread.interrupted();
        return;
      }
    }
    // Pools do not expect two threads to close one connection at once.
    terminated.join();
    throw new CancellationException();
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

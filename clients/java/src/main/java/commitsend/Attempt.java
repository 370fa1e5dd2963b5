package commitsend;

import java.sql.SQLException;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.CancellationException;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;

/** One run of the handler for a batch, within the timeout. It records what happened. */
abstract sealed class Attempt permits TransactionalAttempt, DeliveryAttempt {
  /** Where an attempt's error comes from. Only the handler's own counts against a message. */
  enum Cause {
    HANDLER,
    DATABASE,
    /** The consumer cancelled the handler, or rolled the claim back. */
    CONSUMER
  }

  /** A running handler, with the first message of its batch. */
  record Running(Envelope message, long millis) {}

  final List<Job> jobs;
  final Thread thread = Thread.currentThread();
  final Transaction transaction;

  /** The jobs that were passed to the handler. */
  List<Job> handled = List.of();

  /** Null unless something failed. */
  Throwable error;

  protected final Settings settings;
  protected final ConsumerDatabase database;

  /** The verdicts that were reached outside {@link #transaction}. */
  protected final Map<Job, Verdict> decided = new HashMap<>();

  /** Opens at a timeout or at the end of a shutdown, and ends all retries. */
  protected final CountDownLatch expired = new CountDownLatch(1);

  // These four are guarded by this object.
  protected boolean inHandler;
  private long beganNanos;
  private boolean returned;
  private boolean abandoned;

  Attempt(List<Job> jobs, Settings settings, ConsumerDatabase database) {
    this.jobs = jobs;
    this.settings = settings;
    this.database = database;
    transaction = new Transaction(settings, database);
  }

  protected abstract void execute() throws Exception;

  abstract Cause cause();

  /** Returns false if the attempt was abandoned. Its jobs then belong to another thread. */
  boolean run(boolean careful) {
    Throwable failure = null;
    Runnable leaveTrace = jobs.size() == 1 ? Tracing.enter(jobs.get(0).envelope.headers) : () -> {};
    try {
      if (!needsRecord(careful) || record()) {
        execute();
      }
    } catch (Throwable e) {
      failure = e;
    } finally {
      leaveTrace.run();
    }
    synchronized (this) {
      returned = true;
      if (!abandoned) {
        error = failure;
      }
      return !abandoned;
    }
  }

  synchronized Optional<Running> running() {
    return inHandler
        ? Optional.of(
            new Running(handled.get(0).envelope, (System.nanoTime() - beganNanos) / 1_000_000))
        : Optional.empty();
  }

  /** Returns each message's share of the time since the handler began. */
  synchronized long nanosPerMessage() {
    return handled.isEmpty() ? 0 : (System.nanoTime() - beganNanos) / handled.size();
  }

  /** Returns the verdicts to act on. Those of a claim that rolled back are not among them. */
  Map<Job, Verdict> verdicts() {
    if (transaction.committed) {
      decide(transaction.jobs, transaction.claim.verdicts());
    }
    return decided;
  }

  /** If this returns true, the caller must call {@link #terminate}. */
  synchronized boolean abandonIfOverdue() {
    long timeout = Backoff.millis(settings.handlerTimeout());
    if (!inHandler
        || TimeUnit.NANOSECONDS.toMillis(System.nanoTime() - beganNanos) < timeout
        || !abandon()) {
      return false;
    }
    error =
        new TimeoutException(
            "the handler timed out after " + timeout + " ms. Hint: raise handlerTimeout");
    error.setStackTrace(thread.getStackTrace());
    return true;
  }

  /** Spares a finished handler. If this returns true, the caller must call {@link #terminate}. */
  synchronized boolean abandon() {
    expired.countDown();
    if (abandoned || returned || !transaction.abandon()) {
      return false;
    }
    abandoned = true;
    return true;
  }

  void terminate() {
    transaction.terminate(thread);
  }

  protected void decide(List<Job> claimed, List<Verdict> verdicts) {
    for (int i = 0; i < claimed.size(); i++) {
      decided.put(claimed.get(i), verdicts.get(i));
    }
  }

  /**
   * Returns whether an earlier handler of a job committed by itself. That job needs its dead letter
   * before a later job of its key is applied.
   */
  protected boolean findEarlierCommit(List<Verdict> verdicts) {
    boolean found = false;
    for (int i = 0; i < jobs.size(); i++) {
      Job job = jobs.get(i);
      // For a deferred message, that commit has also deleted the row.
      if (job.suspectedCommit != null
          && verdicts.get(i) == (job.deferred() ? Verdict.WAITING : Verdict.DUPLICATE)) {
        job.deferral = job.suspectedCommit;
        found = true;
      }
    }
    return found;
  }

  /** Starts the timeout, and returns the handler's messages. */
  protected synchronized List<ReceivedMessage> enterHandler(List<Job> applying) {
    if (abandoned) {
      throw new CancellationException();
    }
    var messages = new ArrayList<ReceivedMessage>(applying.size());
    applying.forEach(job -> messages.add(settings.received(job)));
    handled = applying;
    inHandler = true;
    beganNanos = System.nanoTime();
    return messages;
  }

  protected synchronized void leaveHandler() {
    inHandler = false;
    returned = true;
    // A handler may leave the interrupt flag set, which would fail the worker's next wait.
    Thread.interrupted();
    if (abandoned) {
      throw new CancellationException();
    }
  }

  private boolean needsRecord(boolean careful) {
    return careful
        || jobs.stream().anyMatch(job -> job.alone || job.recorded || job.suspectLimit > 0);
  }

  /** Returns false if the jobs must return to the scheduler, with stricter limits. */
  private boolean record() throws SQLException {
    int[] limits = database.queryWithPermit(tx -> database.functions.record(tx, jobs));
    for (int i = 0; i < limits.length; i++) {
      jobs.get(i).suspectLimit = limits[i];
    }
    jobs.forEach(job -> job.recorded |= limits.length == 0);
    return limits.length == 0;
  }
}

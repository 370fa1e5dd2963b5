package commitsend;

import java.sql.SQLException;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.CancellationException;
import java.util.concurrent.TimeUnit;

/** An attempt without a transaction. The claim follows the handler, or is in its last step. */
final class DeliveryAttempt extends Attempt {
  /** How long a closing transaction tries to begin, so that a short outage repeats no API call. */
  private static final long BEGIN_NANOS = TimeUnit.SECONDS.toNanos(30);

  private final Completer completer;

  /** The handler has asked for its closing transaction. */
  private volatile boolean opened;

  /** That transaction's claim had another verdict than apply. */
  private volatile boolean rejected;

  private boolean completing;

  // These two are guarded by this object.
  private boolean cancelled;
  private boolean closing;

  DeliveryAttempt(
      List<Job> jobs, Settings settings, ConsumerDatabase database, Completer completer) {
    super(jobs, settings, database);
    this.completer = completer;
  }

  @Override
  protected void execute() throws Exception {
    List<Job> applying = jobs.stream().anyMatch(DeliveryAttempt::needsPeek) ? peek() : jobs;
    if (applying.isEmpty() || isRevoked()) {
      return;
    }
    List<ReceivedMessage> messages = enterHandler(applying);
    try {
      new HandlerCall(this::close).run(settings.deliveryHandler(), messages);
    } finally {
      leaveHandler();
      applying.forEach(job -> job.rejected |= rejected);
    }
    if (!opened) {
      complete();
    }
  }

  @Override
  synchronized Cause cause() {
    if (rejected || cancelled && !transaction.ended) {
      return Cause.CONSUMER;
    }
    return handled.isEmpty() || completing || opened && !transaction.entered
        ? Cause.DATABASE
        : Cause.HANDLER;
  }

  /** Interrupts a handler whose message may now run elsewhere. It can still succeed. */
  synchronized void cancelIfRevoked() {
    // A closing transaction is protected by its claim.
    if (inHandler && !cancelled && !closing && isRevoked()) {
      cancelled = true;
      thread.interrupt();
    }
  }

  private boolean isRevoked() {
    return jobs.stream().anyMatch(job -> job.revoked);
  }

  private static boolean needsPeek(Job job) {
    return !job.deferred() || job.recorded || job.rejected || job.suspectedCommit != null;
  }

  /** Returns the jobs that may run, and decides the others. None is deferred ahead of its key. */
  private List<Job> peek() throws SQLException, InterruptedException {
    List<Verdict> verdicts = completer.peek(jobs);
    var applying = new ArrayList<Job>(jobs.size());
    if (findEarlierCommit(verdicts)) {
      return applying;
    }
    Object applyingLane = null;
    for (int i = 0; i < jobs.size(); i++) {
      Job job = jobs.get(i);
      Verdict verdict = verdicts.get(i);
      if (verdict == Verdict.APPLY) {
        applyingLane = job.lane;
        applying.add(job);
      } else if (verdict != Verdict.DEFER || !job.lane.equals(applyingLane)) {
        decided.put(job, verdict);
      }
    }
    return applying;
  }

  private void close(TransactionalWork<Exception> work) throws Exception {
    opened = true;
    setClosing(true);
    // A pool rejects an interrupted thread.
    boolean interrupted = Thread.interrupted();
    try {
      transact(work);
    } finally {
      setClosing(false);
      if (interrupted) {
        Thread.currentThread().interrupt();
      }
    }
  }

  private synchronized void setClosing(boolean value) {
    closing = value;
  }

  private void transact(TransactionalWork<Exception> work) throws Exception {
    long began = System.nanoTime();
    for (int failures = 1; ; failures++) {
      try {
        transaction.run(handled, verdicts -> admit(verdicts, work));
        return;
      } catch (SQLException | RuntimeException e) {
        if (transaction.entered
            || rejected
            || System.nanoTime() - began > BEGIN_NANOS
            || !awaitRetry(e, failures)) {
          throw e;
        }
      }
    }
  }

  private TransactionalWork<Exception> admit(
      List<Verdict> verdicts, TransactionalWork<Exception> work) {
    rejected = verdicts.stream().anyMatch(verdict -> verdict != Verdict.APPLY);
    if (rejected) {
      throw new CancellationException(
          "the closing transaction did not run, because the message was handled elsewhere or must"
              + " wait. Hint: let this exception propagate; it uses no attempt");
    }
    return work;
  }

  /** Repeats only the claim, and then by itself, because one locked message fails a whole group. */
  private void complete() throws SQLException, InterruptedException {
    completing = true;
    for (int failures = 0; ; failures++) {
      try {
        decide(handled, failures == 0 ? completer.claim(handled) : completer.claimAlone(handled));
        return;
      } catch (SQLException | RuntimeException e) {
        if (failures > 0) {
          database.failedWithPermit("cannot mark a handled message as applied; retrying", e);
        }
        if (!awaitRetry(e, failures + 1)) {
          throw e;
        }
      }
    }
  }

  private boolean awaitRetry(Exception failure, int failures) {
    try {
      return !ConsumerDatabase.isSetupError(failure)
          && !expired.await(Backoff.afterOutage(failures).toMillis(), TimeUnit.MILLISECONDS);
    } catch (InterruptedException e) {
      Thread.currentThread().interrupt();
      return false;
    }
  }
}

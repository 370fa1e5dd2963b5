package commitsend;

import commitsend.InboxFunctions.Deferred;
import commitsend.Metrics.Count;
import java.sql.Connection;
import java.sql.SQLException;
import java.util.ArrayList;
import java.util.List;
import java.util.Objects;

/** Moves the jobs that were not applied to the queue, or to the dead letters. */
final class Requeuer {
  private static final String UNTRANSLATABLE_CHARACTER = "22P05";

  private final Settings settings;
  private final ConsumerDatabase database;

  Requeuer(Settings settings, ConsumerDatabase database) {
    this.settings = settings;
    this.database = database;
  }

  /**
   * Acts on the verdict defer. A broker's jobs wait in memory while their key's messages drain from
   * the queue. Otherwise a busy key would never leave it.
   */
  void pauseOrDefer(List<Job> jobs) throws InterruptedException {
    String draining = jobs.get(0).deferred() ? null : draining(jobs);
    boolean pauses = false;
    for (int i = 0; i < jobs.size(); i++) {
      Job job = jobs.get(i);
      if (draining != null && (i == 0 || !job.lane.equals(jobs.get(i - 1).lane))) {
        pauses = draining.charAt(i) == '1' && job.awaitQueue();
        job.movesLane = !pauses;
      }
      if (!pauses) {
        job.deferral = Deferral.WITHOUT_ERROR;
      }
    }
  }

  /** Stores the jobs that have a deferral. It stops at a failure, to keep each key's order. */
  void store(List<Job> jobs) throws InterruptedException {
    for (int next = 0; next < jobs.size(); ) {
      int stored =
          jobs.get(next).deferral == null ? 1 : storeFirst(jobs.subList(next, jobs.size()));
      if (stored == 0) {
        jobs.get(next).backOff();
        return;
      }
      next += stored;
    }
  }

  /** Returns null after an error, or if the database cannot tell. */
  private String draining(List<Job> jobs) throws InterruptedException {
    try {
      return database.queryWithPermit(tx -> database.functions.draining(tx, jobs));
    } catch (SQLException | RuntimeException e) {
      database.failedWithPermit("cannot check a key's messages in the queue", e);
      return null;
    }
  }

  /** Runs one transaction, and returns how many of the first jobs it has stored. */
  private int storeFirst(List<Job> jobs) throws InterruptedException {
    List<Deferred> results;
    try {
      results = transact(jobs);
    } catch (SQLException | RuntimeException e) {
      database.failedWithPermit("cannot defer " + settings.received(jobs.get(0)), e);
      return 0;
    }
    if (results.get(0).outcome().equals("full")) {
      return 0;
    }
    for (int i = 0; i < results.size(); i++) {
      finish(jobs.get(i), results.get(i));
    }
    return results.size();
  }

  private List<Deferred> transact(List<Job> jobs) throws SQLException {
    try {
      return database.queryWithPermit(tx -> requeue(tx, jobs));
    } catch (SQLException e) {
      if (!UNTRANSLATABLE_CHARACTER.equals(e.getSQLState())) {
        throw e;
      }
      return database.queryWithPermit(tx -> List.of(requeue(tx, jobs.get(0), true)));
    }
  }

  /** A transaction locks only one lane, so that it cannot deadlock with a relay's append. */
  private List<Deferred> requeue(Connection tx, List<Job> jobs) throws SQLException {
    Job first = jobs.get(0);
    boolean shares = !first.hasBackedOff() && database.functions.defersTogether(tx);
    var results = new ArrayList<Deferred>();
    for (Job job : jobs) {
      shares &=
          job.deferral == Deferral.WITHOUT_ERROR
              && job.lane.equals(first.lane)
              && Objects.equals(storeOf(job), storeOf(first));
      if (job != first && !shares) {
        break;
      }
      results.add(requeue(tx, job, false));
    }
    return results;
  }

  private Deferred requeue(Connection tx, Job job, boolean ascii) throws SQLException {
    Deferred result = database.functions.defer(tx, job, ascii);
    if (job.deferral.cause() != null && !result.outcome().equals("done")) {
      database.functions.recordFailure(tx, job, ascii);
    }
    return result;
  }

  /** In the queue, a key has one lane for each store. */
  private static String storeOf(Job job) {
    return job.envelope.headers.get("outbox-store");
  }

  private void finish(Job job, Deferred result) {
    Deferral reason = job.deferral;
    ReceivedMessage message = settings.received(job);
    switch (result.outcome()) {
      case "dead" -> {
        reportDeadLetter(
            new DeadLetter(message, result.attempts(), result.error()), reason.cause());
        // Without a transaction, no claim would keep the next job of a blocked key from running.
        job.finish(settings.transactional() || settings.onDead() == OnDead.SKIP);
      }
      case "waiting" -> {
        job.finish(false);
        job.dueIn = reason.awaitsOtherProcess() ? null : reason.retry();
        if (reason.retry() != null && reason.usesAttempt()) {
          settings.metrics().add(Count.RETRIES, 1);
          settings.warnWithTrace(
              "attempt %d at %s (type %s) failed: %s"
                  .formatted(result.attempts(), message, message.type(), reason.error()),
              reason.cause());
        }
      }
      default -> {
        if (!job.deferred()) {
          settings.metrics().add(Count.DUPLICATES, 1);
        }
        job.finish(false);
      }
    }
  }

  private void reportDeadLetter(DeadLetter letter, Throwable cause) {
    settings.metrics().add(Count.DEAD, 1);
    settings.error(
        "%s (type %s) was dead-lettered at attempt %d: %s"
            .formatted(
                letter.message(), letter.message().type(), letter.attempts(), letter.error()),
        cause);
    try {
      settings.onDeadLetter().accept(letter);
    } catch (Throwable e) {
      settings.error("the dead-letter callback failed for " + letter.message(), e);
    }
    Thread.interrupted();
  }
}

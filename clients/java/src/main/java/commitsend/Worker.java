package commitsend;

import commitsend.Metrics.Count;
import java.sql.SQLException;
import java.time.Duration;
import java.time.Instant;
import java.util.List;
import java.util.concurrent.atomic.AtomicLong;

/** Acts on the result of an attempt: it finishes, defers, splits or pauses the attempt's jobs. */
final class Worker {
  private static final String UNTRANSLATABLE_CHARACTER = "22P05";
  private static final Duration DELAY_MAX = Duration.ofSeconds(1_000_000_000);
  private static final long OUTAGE_LOG_NANOS = Duration.ofSeconds(10).toNanos();

  private final Settings settings;
  private final ConsumerDatabase database;
  private final AtomicLong outageLogged = new AtomicLong(System.nanoTime() - OUTAGE_LOG_NANOS);

  /** Whether {@code inbox_start} must precede each attempt. */
  volatile boolean careful;

  Worker(Settings settings, ConsumerDatabase database) {
    this.settings = settings;
    this.database = database;
  }

  Attempt prepare(List<Job> jobs) {
    return new Attempt(jobs, settings, database);
  }

  /** Takes the next step for the attempt's jobs. Returns false if the attempt was abandoned. */
  boolean process(Attempt attempt) throws InterruptedException {
    if (attempt.jobs.get(0).deferral != null) {
      deferAll(attempt.jobs);
    } else if (attempt.run(careful)) {
      conclude(attempt);
    } else {
      return false;
    }
    return true;
  }

  void conclude(Attempt attempt) throws InterruptedException {
    if (attempt.error == null) {
      committed(attempt);
    } else if (attempt.handlerRan) {
      failed(attempt);
    } else if (!attempt.foundEarlierCommit) {
      database.failed("cannot claim a message; no retry attempt is used", attempt.error);
      attempt.jobs.forEach(Job::backOff);
    }
    deferAll(attempt.jobs);
  }

  private void committed(Attempt attempt) {
    Instant oldest = null;
    int applied = 0;
    for (int i = 0; i < attempt.jobs.size(); i++) {
      Job job = attempt.jobs.get(i);
      Verdict verdict = attempt.verdict(i);
      if (verdict == Verdict.DEFER) {
        job.deferral = Deferral.WITHOUT_ERROR;
        continue;
      }
      if (verdict == Verdict.APPLY) {
        applied++;
        Instant time = job.envelope.boundedTime();
        oldest = oldest == null || time.isBefore(oldest) ? time : oldest;
      } else if (!job.deferred()) {
        settings.metrics().add(Count.DUPLICATES, 1);
      }
      if (verdict == Verdict.DEAD_LETTERED) {
        settings.warn(message(job) + " was skipped, because it was dead-lettered earlier");
      }
      job.finish(verdict == Verdict.APPLY || verdict == Verdict.DUPLICATE);
    }
    if (applied > 0) {
      settings.metrics().add(Count.APPLIED, applied);
      settings.metrics().recordLag(oldest);
    }
  }

  private void failed(Attempt attempt) throws InterruptedException {
    // On MySQL a deadlock ends the transaction too.
    boolean endedByHandler = attempt.ended && !attempt.onMySql;
    Throwable decision = Errors.decision(attempt.error);
    boolean permanent = endedByHandler || decision instanceof PermanentException;
    // Only jobs at their first attempt form a batch, so they can share a backoff.
    int number = attempt.jobs.get(0).attempt();
    var failure =
        new Deferral(
            describe(attempt),
            attempt.error,
            permanent
                ? null
                : Backoff.delay(settings.initialBackoff(), settings.maxBackoff(), number),
            attempt.committing ? null : attempt.claim.ticket(),
            true);
    List<Job> applying = attempt.applying();
    // The verdict for a job from the queue is the same if it only waits behind another message.
    Deferral suspectedCommit =
        attempt.jobs.get(0).deferred() && database.functions.hasQueue
            ? failure.withoutAttempt(Duration.ZERO)
            : failure;
    applying.forEach(
        job ->
            job.suspectedCommit = attempt.verified || attempt.committing ? null : suspectedCommit);
    if (!permanent && Errors.isPostponement(decision)) {
      postpone(attempt, failure, decision);
    } else if (!database.probe()) {
      applying.forEach(
          job -> settings.warn("message " + job.envelope.id + " used no attempt", attempt.error));
      attempt.jobs.forEach(Job::backOff);
    } else if (attempt.jobs.size() == 1 || endedByHandler) {
      applying.forEach(job -> job.deferral = failure);
    } else {
      int size = attempt.jobs.size();
      settings.warn("a batch of " + size + " messages failed, and is split", attempt.error);
      attempt.jobs.forEach(job -> job.limit = (size + 1) / 2);
    }
  }

  /** Lets the messages wait as their handler asked, without using an attempt. */
  private void postpone(Attempt attempt, Deferral failure, Throwable decision) {
    Duration delay = null;
    long logged = outageLogged.get();
    long now = System.nanoTime();
    if (decision instanceof RetryAfterException asked) {
      delay = asked.delay().compareTo(DELAY_MAX) < 0 ? asked.delay() : DELAY_MAX;
    } else if (now - logged >= OUTAGE_LOG_NANOS && outageLogged.compareAndSet(logged, now)) {
      settings.warn("a handler's dependency is unavailable, so keys wait", attempt.error);
    }
    List<Job> applying = attempt.applying();
    settings.metrics().add(Count.POSTPONED, applying.size());
    if (database.functions.hasQueue) {
      Deferral wait = failure.withoutAttempt(delay);
      applying.forEach(job -> job.deferral = wait);
      return;
    }
    for (Job job : attempt.jobs) {
      if (delay == null) {
        job.awaitDependency();
      } else {
        job.pause = delay;
      }
    }
  }

  private static String describe(Attempt attempt) {
    String error = Errors.describe(attempt.error);
    if (!attempt.ended) {
      return error;
    }
    return attempt.onMySql
        ? error + " (its transaction had ended: by a deadlock, a commit, a rollback or DDL)"
        : "the handler ended its transaction, so part of its effect may be stored: " + error;
  }

  /** Stops at the first job that must wait, so that the jobs of a key are stored in order. */
  private void deferAll(List<Job> jobs) throws InterruptedException {
    for (Job job : jobs) {
      if (job.deferral != null && !defer(job)) {
        job.backOff();
        return;
      }
    }
  }

  private boolean defer(Job job) throws InterruptedException {
    Deferral reason = job.deferral;
    InboxFunctions.Deferred result;
    try {
      result = store(job);
    } catch (SQLException | RuntimeException e) {
      database.failed("cannot defer " + message(job), e);
      return false;
    }
    switch (result.outcome()) {
      case "full" -> {
        return false;
      }
      case "dead" -> {
        reportDeadLetter(
            new DeadLetter(message(job), result.attempts(), result.error()), reason.cause());
        job.finish(true);
      }
      case "waiting" -> {
        job.finish(false);
        job.dueIn = reason.retry();
        if (reason.retry() != null && reason.usesAttempt()) {
          settings.metrics().add(Count.RETRIES, 1);
          settings.warn(
              "attempt "
                  + result.attempts()
                  + " at "
                  + message(job)
                  + " failed: "
                  + reason.error());
        }
      }
      default -> {
        if (!job.deferred()) {
          settings.metrics().add(Count.DUPLICATES, 1);
        }
        job.finish(false);
      }
    }
    return true;
  }

  private InboxFunctions.Deferred store(Job job) throws SQLException {
    try {
      return database.query(tx -> database.functions.defer(tx, job, false));
    } catch (SQLException e) {
      if (!UNTRANSLATABLE_CHARACTER.equals(e.getSQLState())) {
        throw e;
      }
      return database.query(tx -> database.functions.defer(tx, job, true));
    }
  }

  private void reportDeadLetter(DeadLetter letter, Throwable cause) {
    settings.metrics().add(Count.DEAD, 1);
    settings.error(
        "%s was dead-lettered at attempt %d: %s"
            .formatted(letter.message(), letter.attempts(), letter.error()),
        cause);
    try {
      settings.onDeadLetter().accept(letter);
    } catch (Throwable e) {
      settings.error("the dead-letter callback failed for " + letter.message(), e);
    }
    Thread.interrupted();
  }

  private ReceivedMessage message(Job job) {
    return settings.received(job.envelope, job.attempt());
  }
}

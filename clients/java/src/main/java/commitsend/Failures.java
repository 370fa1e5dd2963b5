package commitsend;

import commitsend.Metrics.Count;
import java.time.Duration;
import java.time.Instant;
import java.util.List;

/** Decides what a handler's error means: a postponement, an outage, a split or a used attempt. */
final class Failures {
  private static final Duration DELAY_LONG = Duration.ofDays(1);
  private static final Duration DELAY_MAX = Duration.ofDays(365);

  /** How long a deploy may take to bring a process that knows a new event type. */
  private static final Duration UNKNOWN_TYPE_AGE_MAX = Duration.ofMinutes(15);

  private final Settings settings;
  private final ConsumerDatabase database;
  private final Throttle outageLog = new Throttle();
  private final Throttle conflictLog = new Throttle();
  private final Throttle unknownTypeLog = new Throttle();
  private final Once unknownTypes = new Once();
  private final Throttle longDelayLog = new Throttle();
  private final Throttle invalidDelayLog = new Throttle();

  Failures(Settings settings, ConsumerDatabase database) {
    this.settings = settings;
    this.database = database;
  }

  void classify(Attempt attempt) throws InterruptedException {
    // On MySQL a deadlock ends the transaction too.
    boolean endedByHandler = attempt.transaction.ended && !attempt.transaction.onMySql;
    Throwable decision = endedByHandler ? null : Errors.decision(attempt.error);
    boolean unknownType =
        decision instanceof UnknownTypeException && settings.onUnknownType() == OnUnknownType.RETRY;
    Deferral failure =
        failure(attempt, endedByHandler || decision instanceof PermanentException && !unknownType);
    suspectCommit(attempt, failure);
    int size = attempt.jobs.size();
    Duration age = Duration.between(attempt.jobs.get(0).envelope.boundedTime(), Instant.now());
    if (unknownType && size == 1) {
      explainUnknownType(attempt.jobs.get(0));
    }
    if (Errors.isPostponement(decision)) {
      postpone(attempt, failure, delay(attempt, decision));
    } else if (unknownType && size > 1) {
      split(attempt.jobs);
    } else if (unknownType && age.abs().compareTo(UNKNOWN_TYPE_AGE_MAX) < 0) {
      if (unknownTypeLog.allows()) {
        settings.warn("keys wait for a process that knows their event type", decision);
      }
      long millis = Math.min(Math.max(age.toMillis() / 4, 1000), 30_000);
      postpone(attempt, failure, Duration.ofMillis(millis));
    } else if (size == 1 && failure.retry() != null && isConflictAtLastAttempt(attempt)) {
      if (conflictLog.allows()) {
        settings.warn(
            "a transaction conflicted with another; its retry uses no attempt", attempt.error);
      }
      postpone(attempt, failure, failure.retry());
    } else if (!database.probeWithPermit(attempt.error)) {
      attempt.handled.forEach(
          job -> settings.warn("message " + job.envelope.id + " used no attempt", attempt.error));
      attempt.jobs.forEach(Job::backOff);
    } else if (size == 1 || endedByHandler) {
      attempt.handled.forEach(job -> job.deferral = failure);
    } else {
      settings.warn("a batch of " + size + " messages failed, and is split", attempt.error);
      split(attempt.jobs);
    }
  }

  /** Release 1.1.0 dead-lettered such a message, so a program may not expect the wait. */
  private void explainUnknownType(Job job) {
    String type = settings.received(job).type();
    if (!settings.onUnknownTypeChosen() && unknownTypes.add(type)) {
      settings.warn(
          "event type \"%s\" has no handler, so its key waits while the message is retried. Hint: ignore the type, or set onUnknownType to DEAD_LETTER, or to RETRY to keep this behaviour"
              .formatted(type));
    }
  }

  /** A message is not to blame for a conflict, which must therefore not dead-letter it. */
  private boolean isConflictAtLastAttempt(Attempt attempt) {
    return attempt.jobs.get(0).attempt() >= settings.maxAttempts()
        && Errors.isConflict(attempt.error);
  }

  private Deferral failure(Attempt attempt, boolean permanent) {
    // Only jobs at their first attempt form a batch, so they can share a backoff.
    int number = attempt.jobs.get(0).attempt();
    Duration backoff = Backoff.delay(settings.initialBackoff(), settings.maxBackoff(), number);
    Transaction transaction = attempt.transaction;
    String ticket =
        transaction.entered && !transaction.committing ? transaction.claim.ticket() : null;
    return new Deferral(describe(attempt), attempt.error, permanent ? null : backoff, ticket, true);
  }

  private void suspectCommit(Attempt attempt, Deferral failure) {
    boolean possible = failure.ticket() != null && !attempt.transaction.verified;
    Deferral suspected = database.functions.afterSuspectedCommit(attempt.jobs.get(0), failure);
    attempt.handled.forEach(job -> job.suspectedCommit = possible ? suspected : null);
  }

  /** Returns the size of the largest batch that the jobs of a failed batch may join. */
  static int limitAfterSplit(int size) {
    return Math.max(1, size / 2);
  }

  private static void split(List<Job> jobs) {
    for (Job job : jobs) {
      job.limit = limitAfterSplit(jobs.size());
      job.split = true;
    }
  }

  /** Returns the wait that the handler asked for, or null if its dependency is unavailable. */
  private Duration delay(Attempt attempt, Throwable decision) {
    if (!(decision instanceof RetryAfterException asked)) {
      if (outageLog.allows()) {
        settings.warn("a handler's dependency is unavailable, so keys wait", attempt.error);
      }
      return null;
    }
    Duration delay = asked.delay();
    String request =
        "the handler of "
            + settings.received(attempt.handled.get(0))
            + " asked to retry after "
            + delay.toDays()
            + " days";
    if (delay.compareTo(DELAY_MAX) > 0) {
      if (invalidDelayLog.allows()) {
        settings.warn(
            request + "; it waits for maxBackoff instead. Hint: pass a delay, not a timestamp");
      }
      return Duration.ofMillis(Backoff.millis(settings.maxBackoff()));
    }
    if (delay.compareTo(DELAY_LONG) > 0 && longDelayLog.allows()) {
      settings.warn(request + ", and its key waits that long");
    }
    return delay;
  }

  /** Lets the messages wait without using an attempt. */
  private void postpone(Attempt attempt, Deferral failure, Duration delay) {
    settings.metrics().add(Count.POSTPONED, attempt.handled.size());
    database.functions.postpone(attempt, failure, delay);
  }

  private static String describe(Attempt attempt) {
    String error = Errors.describe(attempt.error);
    if (!attempt.transaction.ended) {
      return error;
    }
    return attempt.transaction.onMySql
        ? error + " (its transaction had ended: by a deadlock, a commit, a rollback or DDL)"
        : "the handler ended its transaction, so part of its effect may be stored: " + error;
  }
}

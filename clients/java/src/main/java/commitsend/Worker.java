package commitsend;

import commitsend.Metrics.Count;
import java.time.Instant;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;

/** Acts on the result of an attempt: it finishes, defers or pauses the attempt's jobs. */
final class Worker {
  final Requeuer requeuer;
  private final Settings settings;
  private final ConsumerDatabase database;
  private final Activity activity;
  private final Completer completer;
  private final Failures failures;
  private final Set<Integer> loggedLimits = ConcurrentHashMap.newKeySet();

  Worker(Settings settings, ConsumerDatabase database, Activity activity) {
    this.activity = activity;
    this.settings = settings;
    this.database = database;
    requeuer = new Requeuer(settings, database);
    completer = new Completer(database);
    failures = new Failures(settings, database);
  }

  Attempt prepare(List<Job> jobs) {
    int limit = jobs.get(0).suspectLimit;
    if (limit > 0 && loggedLimits.add(limit)) {
      settings.warn(
          "a process crashed while messages ran; these suspects now run at most %d at a time"
              .formatted(limit));
    }
    return settings.transactional()
        ? new TransactionalAttempt(jobs, settings, database)
        : new DeliveryAttempt(jobs, settings, database, completer);
  }

  void conclude(Attempt attempt) throws InterruptedException {
    long nanos = attempt.nanosPerMessage();
    Map<Job, Verdict> verdicts = attempt.verdicts();
    committed(attempt.jobs, verdicts);
    if (attempt.error != null) {
      failed(attempt);
    }
    for (Job job : attempt.handled) {
      boolean applied = verdicts.get(job) == Verdict.APPLY;
      if (applied || job.deferral != null && job.deferral.isFailedAttempt()) {
        activity.record(job.envelope, applied, nanos);
      }
    }
    requeuer.store(attempt.jobs);
  }

  private void committed(List<Job> jobs, Map<Job, Verdict> verdicts) throws InterruptedException {
    var deferring = new ArrayList<Job>();
    Instant oldest = null;
    int applied = 0;
    for (Job job : jobs) {
      Verdict verdict = verdicts.get(job);
      if (verdict == null) {
        continue;
      }
      if (verdict == Verdict.DEFER) {
        deferring.add(job);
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
        settings.warn(
            settings.received(job) + " was skipped, because it was dead-lettered earlier");
      }
      job.finish(verdict.advances());
    }
    if (applied > 0) {
      settings.metrics().add(Count.APPLIED, applied);
      settings.metrics().recordLag(oldest);
    }
    if (!deferring.isEmpty()) {
      requeuer.pauseOrDefer(deferring);
    }
  }

  private void failed(Attempt attempt) throws InterruptedException {
    if (attempt.transaction.committed) {
      settings.error(
          settings.received(attempt.handled.get(0))
              + " is applied, but its handler failed after the closing transaction",
          attempt.error);
      return;
    }
    switch (attempt.cause()) {
      case HANDLER -> failures.classify(attempt);
      case DATABASE -> {
        database.failedWithPermit(
            "cannot claim a message; no retry attempt is used", attempt.error);
        attempt.jobs.forEach(Job::backOff);
      }
      case CONSUMER -> attempt.jobs.forEach(Job::backOff);
    }
  }
}

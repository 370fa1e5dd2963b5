package commitsend;

import java.time.Instant;
import java.util.concurrent.Executors;

/** The parts of a running consumer, and the state that its source reports. */
final class State {
  final Settings settings;
  final boolean hasBroker;
  final StopSignal stop = new StopSignal();
  final ConsumerDatabase database;
  final Scheduler scheduler;
  final WorkerThreads workers;
  private final Maintenance maintenance;

  /** A process crashed lately, so each attempt is recorded first. */
  volatile boolean careful;

  /** The first fetch has returned, or the source knows that it has nothing to read. */
  volatile boolean fetched;

  /** The number of unapplied messages, or null if the source does not know it. */
  volatile Long waiting;

  /** When the source became unreadable, or null. Messages may be waiting since then. */
  volatile Instant unreadableSince;

  private int failures;

  State(Settings settings, boolean hasBroker) {
    this.settings = settings;
    this.hasBroker = hasBroker;
    database = new ConsumerDatabase(settings, stop);
    maintenance = new Maintenance(this);
    var timer = Executors.newSingleThreadScheduledExecutor(settings.daemons("timer"));
    scheduler = new Scheduler(settings, stop, maintenance.queue, timer);
    workers = new WorkerThreads(this, timer);
  }

  /** Returns when the consumer has stopped. */
  void run(Source source) throws InterruptedException {
    try {
      maintenance.start();
      workers.start();
      if (!stop.isSet()) {
        source.read(this);
      }
    } catch (Throwable e) {
      stop.fail(e);
    }
    try {
      workers.drain();
    } finally {
      maintenance.stop();
    }
  }

  ConsumerHealth health() {
    if (stop.isSet()) {
      return ConsumerHealth.STOPPED;
    }
    if (database.isUnavailable()) {
      return ConsumerHealth.DATABASE_UNAVAILABLE;
    }
    if (unreadableSince != null) {
      return ConsumerHealth.BROKER_UNAVAILABLE;
    }
    return fetched ? ConsumerHealth.RUNNING : ConsumerHealth.STARTING;
  }

  /** The source must have submitted what it fetched. */
  void sourceFetched() {
    if (!fetched) {
      fetched = true;
      maintenance.reportSoon();
    }
  }

  void sourceAvailable() {
    failures = 0;
    unreadableSince = null;
  }

  void sourceUnavailable(String problem) {
    if (unreadableSince == null) {
      unreadableSince = Instant.now();
    }
    waiting = null;
    settings.warn(problem);
  }

  /** Logs a broker error, and waits until the source may subscribe again. */
  void awaitResubscription(String problem, Throwable cause) throws InterruptedException {
    sourceUnavailable(problem + "; reconnecting: " + Errors.describe(cause));
    stop.pauseAfterOutage(++failures);
    database.awaitAvailable();
  }

  void offsetsLost(String partition, long count) {
    settings.warn(
        "Kafka deleted %d offsets of %s before they were read. Hint: run `outbox reconcile`, and"
                .formatted(count, partition)
            + " raise the topic's retention");
    settings.metrics().add(Metrics.Count.OFFSETS_LOST, count);
    maintenance.reportLoss(count);
  }
}

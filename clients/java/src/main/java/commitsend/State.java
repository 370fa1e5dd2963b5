package commitsend;

import java.time.Instant;
import java.util.concurrent.Executors;
import java.util.concurrent.TimeUnit;

/** The parts of a running consumer, and the state that its source reports. */
final class State {
  /** An application's start may itself wait for a handler, which this delays but never blocks. */
  private static final long READY_WAIT_SECONDS = 30;

  final Settings settings;
  final boolean hasBroker;
  final StopSignal stop = new StopSignal();
  final Activity activity = new Activity();
  final ConsumerDatabase database;
  final Scheduler scheduler;
  final WorkerThreads workers;
  private final Maintenance maintenance;

  /** A process crashed lately, so each attempt is recorded first. */
  volatile boolean careful;

  /** An operator has paused the consumer. */
  volatile boolean paused;

  /** Handlers no longer wait for the application's start. */
  volatile boolean ready;

  volatile long readyDeadlineNanos =
      System.nanoTime() + TimeUnit.SECONDS.toNanos(READY_WAIT_SECONDS);

  /** The first fetch has returned, or the source knows that it has nothing to read. */
  volatile boolean fetched;

  /** The number of unapplied messages, or null if the source does not know it. */
  volatile Long waiting;

  /** When the source became unreadable, or null. Messages may be waiting since then. */
  volatile Instant unreadableSince;

  private int failures;

  State(Settings settings, Source source) {
    this.settings = settings;
    hasBroker = source.inboxUrl == null;
    database = new ConsumerDatabase(settings, stop);
    maintenance = new Maintenance(this, new Reporter(this, source));
    var timer = Executors.newSingleThreadScheduledExecutor(settings.daemons("timer"));
    scheduler = new Scheduler(settings, stop, maintenance.queue, timer);
    workers = new WorkerThreads(this, timer);
  }

  /** Returns when the consumer has stopped. */
  void run(Source source) throws InterruptedException {
    try {
      updateSuspension();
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

  /** No handler starts during a pause, or before the application has started. */
  synchronized void updateSuspension() {
    if (!ready && settings.inbox().transactions.isApplicationReady()) {
      ready = true;
    } else if (!ready && System.nanoTime() - readyDeadlineNanos >= 0) {
      settings.warn(
          "the application has not started within %d s, so handlers now run before its event listeners may exist. Hint: do not wait for a handler during the start, and create the consumer after slow beans"
              .formatted(READY_WAIT_SECONDS));
      ready = true;
    }
    scheduler.suspend(paused || !ready);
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
    sourceIncomplete();
    settings.warn(problem);
  }

  /** The source cannot read all that it should, and has logged why. */
  void sourceIncomplete() {
    if (unreadableSince == null) {
      unreadableSince = Instant.now();
    }
    waiting = null;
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

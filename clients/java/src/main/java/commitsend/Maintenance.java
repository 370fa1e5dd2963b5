package commitsend;

import java.sql.SQLException;
import java.time.Duration;
import java.time.Instant;
import java.util.concurrent.ScheduledThreadPoolExecutor;
import java.util.concurrent.ThreadPoolExecutor;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicLong;

/** Reports a consumer's health, fetches from its queue and prunes its inbox, on one thread. */
final class Maintenance {
  private static final int PRUNE_BATCH = 10_000;
  private static final Duration STOP_TIMEOUT = Duration.ofSeconds(5);

  final Queue queue;
  private final State state;
  private final Settings settings;
  private final ConsumerDatabase database;
  private final ScheduledThreadPoolExecutor timer;
  private final AtomicLong unreportedLoss = new AtomicLong();
  private boolean started;

  Maintenance(State state) {
    this.state = state;
    settings = state.settings;
    database = state.database;
    timer =
        new ScheduledThreadPoolExecutor(
            1, settings.daemons("maintenance"), new ThreadPoolExecutor.DiscardPolicy());
    timer.setExecuteExistingDelayedTasksAfterShutdownPolicy(false);
    timer.setRemoveOnCancelPolicy(true);
    queue = new Queue(state, timer);
  }

  /** Waits until the database works and knows of this process, or the consumer stops. */
  void start() throws InterruptedException {
    for (int failures = 1; !started; failures++) {
      database.awaitAvailable();
      if (state.stop.isSet()) {
        return;
      }
      try {
        queue.checkSchema();
        if (state.stop.isSet()) {
          return;
        }
        heartbeat("start", false);
        started = true;
      } catch (SQLException | RuntimeException e) {
        database.failed("cannot record the start of this process", e);
        state.stop.pauseAfterOutage(failures);
      }
    }
    long interval = Math.max(1, Backoff.millis(settings.reportInterval()));
    timer.scheduleWithFixedDelay(this::report, interval, interval, TimeUnit.MILLISECONDS);
    queue.start();
    if (settings.retention() != null) {
      timer.execute(this::prune);
    }
  }

  /** A consumer that an error stopped does not sign off, so that its restarts are counted. */
  void stop() throws InterruptedException {
    if (started && state.stop.error() == null) {
      timer.execute(this::signOff);
    }
    timer.shutdown();
    if (!timer.awaitTermination(STOP_TIMEOUT.toMillis(), TimeUnit.MILLISECONDS)) {
      timer.shutdownNow();
    }
  }

  void reportSoon() {
    timer.execute(this::report);
  }

  void reportLoss(long offsets) {
    unreportedLoss.addAndGet(offsets);
    reportSoon();
  }

  private void report() {
    if (database.isUnavailable() || state.stop.isSet()) {
      return;
    }
    boolean fetched = state.fetched;
    try {
      try {
        heartbeat(state.scheduler.takeProgress() && fetched ? "progress" : "alive", fetched);
      } catch (SQLException | RuntimeException e) {
        database.failed("cannot report progress", e);
      }
    } catch (InterruptedException e) {
      Thread.currentThread().interrupt();
    }
  }

  private void signOff() {
    try {
      heartbeat("stop", false);
    } catch (SQLException | RuntimeException e) {
      settings.warn("cannot record the shutdown; the next start counts it as a crash", e);
      return;
    }
    try {
      queue.close();
    } catch (SQLException | RuntimeException e) {
      settings.warn("cannot release its keys; other processes take them after 5 s", e);
    }
  }

  private void heartbeat(String event, boolean withBacklog) throws SQLException {
    long lost = unreportedLoss.get();
    Instant oldest = state.scheduler.oldest();
    state.worker.careful =
        database.query(
            tx -> {
              if (withBacklog) {
                Instant since = oldest != null ? oldest : state.unreadableSince;
                database.functions.report(tx, since, state.waiting);
              }
              return database.functions.heartbeat(tx, event, lost);
            });
    unreportedLoss.addAndGet(-lost);
  }

  /** Deletes one batch, so that reports run between batches. */
  private void prune() {
    long deleted = 0;
    try {
      deleted =
          database.query(tx -> database.functions.prune(tx, settings.retention(), PRUNE_BATCH));
    } catch (SQLException | RuntimeException e) {
      settings.warn("cannot prune the inbox", e);
    }
    timer.schedule(this::prune, deleted < PRUNE_BATCH ? 10 : 0, TimeUnit.MINUTES);
  }
}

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

  /** A paused consumer reports this often, to learn of a resume. */
  private static final long PAUSED_REPORT_MILLIS = 1500;

  /** {@code response} is null on an older schema. */
  private record Heartbeat(boolean careful, String response) {}

  final Queue queue;
  private final Reporter reporter;
  private final State state;
  private final Settings settings;
  private final ConsumerDatabase database;
  private final ScheduledThreadPoolExecutor timer;
  private final AtomicLong unreportedLoss = new AtomicLong();
  private boolean started;
  private boolean signedOff;

  Maintenance(State state, Reporter reporter) {
    this.reporter = reporter;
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
        database.functions.adaptToSchema(state);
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
    database.pool.start();
    state.stop.whenSet(() -> timer.execute(this::announceShutdown));
    long interval = Math.max(1, Backoff.millis(settings.reportInterval()));
    timer.scheduleWithFixedDelay(this::report, interval, interval, TimeUnit.MILLISECONDS);
    timer.scheduleWithFixedDelay(
        this::reportIfPaused, PAUSED_REPORT_MILLIS, PAUSED_REPORT_MILLIS, TimeUnit.MILLISECONDS);
    queue.start();
    database.functions.listen(() -> Listener.start(state, queue));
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

  private void reportIfPaused() {
    if (state.paused) {
      report();
    }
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

  /** The process may be killed before its handlers finish, which must not count as a crash. */
  private void announceShutdown() {
    if (database.functions.acceptsEvent("stopping") && state.stop.error() == null && !signedOff) {
      try {
        heartbeat("stopping", false);
      } catch (SQLException | RuntimeException e) {
        settings.warn("cannot record the start of the shutdown", e);
      }
    }
  }

  private void signOff() {
    signedOff = true;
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
    InboxFunctions functions = database.functions;
    Heartbeat result =
        database.query(tx -> {
          if (withBacklog) {
            Instant since = oldest != null ? oldest : state.unreadableSince;
            functions.report(tx, since, state.waiting);
          }
          boolean careful = functions.heartbeat(tx, event, lost);
          return new Heartbeat(careful, functions.runReport(tx, reporter::write));
        });
    state.careful = result.careful;
    unreportedLoss.addAndGet(-lost);
    if (result.response != null) {
      reporter.accept(result.response);
    }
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

package commitsend;

import java.sql.SQLException;
import java.time.Instant;
import java.util.Objects;
import java.util.concurrent.Executors;
import java.util.concurrent.ScheduledExecutorService;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicLong;

/** Reports a consumer's progress and prunes its inbox. A failure is only logged. */
final class Maintenance {
  private static final int PRUNE_BATCH = 10_000;

  private final Session session;
  private final Settings settings;
  private final Inbox inbox;
  private final ScheduledExecutorService timer;

  Maintenance(Session session) {
    this.session = session;
    settings = session.settings;
    inbox = settings.inbox();
    timer = Executors.newSingleThreadScheduledExecutor(settings.daemons("maintenance"));
  }

  void start() {
    long interval = Math.max(1, settings.progressInterval().toMillis());
    timer.scheduleWithFixedDelay(this::report, 0, interval, TimeUnit.MILLISECONDS);
    if (settings.retention() != null) {
      timer.execute(this::prune);
    }
  }

  void stop() {
    timer.shutdownNow();
  }

  private void report() {
    Instant oldest = session.dispatcher.oldest();
    Object[] values = {
      inbox.consumer,
      Objects.toString(oldest != null ? oldest : session.unreadableSince, null),
      session.waiting,
      settings.instance()
    };
    String call = "report_consumer(?::text, ?::text::timestamptz, ?::bigint, ?::text)";
    try {
      inbox.transactions.run(tx -> inbox.schema.call(tx, call, row -> null, values));
    } catch (SQLException | RuntimeException e) {
      warn("cannot report progress", e);
    }
  }

  /** Deletes one batch, so that progress reports run between batches. */
  private void prune() {
    Object[] values = {inbox.consumer, settings.retention().toString(), PRUNE_BATCH};
    String call = "prune_inbox(?::text, ?::text::interval, ?::integer)";
    var deleted = new AtomicLong();
    try {
      inbox.transactions.run(
          tx -> deleted.set(inbox.schema.call(tx, call, row -> row.getLong(1), values)));
    } catch (SQLException | RuntimeException e) {
      warn("cannot prune the inbox", e);
    }
    timer.schedule(this::prune, deleted.get() < PRUNE_BATCH ? 10 : 0, TimeUnit.MINUTES);
  }

  private void warn(String problem, Exception cause) {
    if (!session.stop.isSet()) {
      settings.warn(problem, cause);
    }
  }
}

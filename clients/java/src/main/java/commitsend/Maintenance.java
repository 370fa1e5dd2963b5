package commitsend;

import java.sql.Connection;
import java.sql.SQLException;
import java.time.Duration;
import java.time.Instant;
import java.util.Arrays;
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
      inbox.transactions.run(
          tx -> {
            if (MySql.is(tx)) {
              // The two rates are null.
              MySql.call(tx, "report_consumer", Arrays.copyOf(values, values.length + 2));
            } else {
              inbox.schema.call(tx, call, row -> null, values);
            }
          });
    } catch (SQLException | RuntimeException e) {
      warn("cannot report progress", e);
    }
  }

  /** Deletes one batch, so that progress reports run between batches. */
  private void prune() {
    var deleted = new AtomicLong();
    try {
      inbox.transactions.run(tx -> deleted.set(pruneBatch(tx)));
    } catch (SQLException | RuntimeException e) {
      warn("cannot prune the inbox", e);
    }
    timer.schedule(this::prune, deleted.get() < PRUNE_BATCH ? 10 : 0, TimeUnit.MINUTES);
  }

  private long pruneBatch(Connection tx) throws SQLException {
    Duration age = settings.retention();
    if (MySql.is(tx)) {
      // The procedure runs its own transaction, so it must be the first statement.
      double seconds = age.getSeconds() + age.getNano() / 1e9;
      return MySql.call(tx, "prune_inbox", inbox.consumer, seconds, PRUNE_BATCH);
    }
    String call = "prune_inbox(?::text, ?::text::interval, ?::integer)";
    return inbox.schema.call(
        tx, call, row -> row.getLong(1), inbox.consumer, age.toString(), PRUNE_BATCH);
  }

  private void warn(String problem, Exception cause) {
    if (!session.stop.isSet()) {
      settings.warn(problem, cause);
    }
  }
}

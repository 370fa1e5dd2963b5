package commitsend;

import java.lang.System.Logger.Level;
import java.time.Duration;
import java.util.concurrent.ThreadFactory;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.function.Consumer;
import javax.sql.DataSource;

/**
 * The options of a started consumer. It has one of the two handlers. {@code connections}, {@code
 * isolation}, {@code listenOn}, {@code idHeader} and {@code retention} may be null.
 */
record Settings(
    Inbox inbox,
    BatchHandler handler,
    BatchDeliveryHandler deliveryHandler,
    int workers,
    Integer connections,
    Isolation isolation,
    boolean listens,
    DataSource listenOn,
    int batchSize,
    int maxAttempts,
    int maxPending,
    Duration initialBackoff,
    Duration maxBackoff,
    Duration handlerTimeout,
    Duration reportInterval,
    Duration shutdownTimeout,
    Duration retention,
    OnDead onDead,
    OnUnknownType onUnknownType,
    boolean onUnknownTypeChosen,
    NumberCheck numbers,
    Consumer<DeadLetter> onDeadLetter,
    String instance,
    String idHeader,
    JsonSerializer serializer,
    JsonSerializer eventSerializer,
    Metrics metrics,
    Log log) {
  boolean transactional() {
    return handler != null;
  }

  ReceivedMessage received(Job job) {
    return received(job.envelope, job.attempt());
  }

  ReceivedMessage received(Envelope envelope, int attempt) {
    return new ReceivedMessage(envelope, attempt, serializer, eventSerializer, this);
  }

  ThreadFactory daemons(String role) {
    var count = new AtomicInteger();
    return task -> {
      String name = "commitsend-" + inbox.consumer + "-" + role + "-" + count.incrementAndGet();
      var thread = new Thread(task, name);
      thread.setDaemon(true);
      return thread;
    };
  }

  void info(String text) {
    log.write(Level.INFO, subject() + ": " + text, null);
  }

  void warn(String problem) {
    log.write(Level.WARNING, subject() + ": " + problem, null);
  }

  void warn(String problem, Throwable cause) {
    warn(problem + ": " + Errors.describe(cause));
  }

  /** Logs a warning that already names the consumer. */
  void warnVerbatim(String text) {
    log.write(Level.WARNING, text, null);
  }

  void warnWithTrace(String problem, Throwable cause) {
    log.write(Level.WARNING, subject() + ": " + problem, cause);
  }

  void logPause(boolean paused) {
    if (paused) {
      log.write(
          Level.WARNING,
          subject() + " is paused, and starts no handler until `outbox resume`",
          null);
    } else {
      log.write(Level.INFO, subject() + " is resumed", null);
    }
  }

  /** {@code cause} may be null. */
  void error(String problem, Throwable cause) {
    log.write(Level.ERROR, subject() + ": " + problem, cause);
  }

  /** {@code error} is null after a shutdown. */
  void logEnd(Throwable error) {
    if (error == null) {
      log.write(Level.INFO, subject() + " stopped: a shutdown was requested", null);
    } else {
      log.write(Level.ERROR, subject() + " stopped by an error: " + Errors.describe(error), error);
    }
  }

  private String subject() {
    return "consumer \"" + inbox.consumer + "\"";
  }
}

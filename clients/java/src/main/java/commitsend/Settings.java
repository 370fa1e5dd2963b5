package commitsend;

import java.time.Duration;
import java.util.concurrent.ThreadFactory;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.function.Consumer;

/** The options of a started consumer. {@code idHeader} and {@code retention} may be null. */
record Settings(
    Inbox inbox,
    BatchHandler handler,
    int workers,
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
    Consumer<DeadLetter> onDeadLetter,
    String instance,
    String idHeader,
    JsonSerializer serializer,
    JsonSerializer eventSerializer,
    Metrics metrics) {
  private static final System.Logger LOG = System.getLogger("commitsend");

  ReceivedMessage received(Envelope envelope, int attempt) {
    return new ReceivedMessage(envelope, attempt, serializer, eventSerializer);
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
    LOG.log(System.Logger.Level.INFO, line(text));
  }

  void warn(String problem) {
    LOG.log(System.Logger.Level.WARNING, line(problem));
  }

  void warn(String problem, Throwable cause) {
    warn(problem + ": " + Errors.describe(cause));
  }

  /** {@code cause} may be null. */
  void error(String problem, Throwable cause) {
    LOG.log(System.Logger.Level.ERROR, line(problem), LogText.printable(cause));
  }

  private String line(String text) {
    return LogText.oneLine("consumer \"" + inbox.consumer + "\": " + text);
  }
}

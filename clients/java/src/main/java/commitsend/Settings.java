package commitsend;

import java.time.Duration;
import java.util.concurrent.ThreadFactory;
import java.util.concurrent.atomic.AtomicInteger;

/** The options of a started consumer. {@code idHeader} and {@code retention} may be null. */
record Settings(
    Inbox inbox,
    int workers,
    int maxAttempts,
    Duration initialBackoff,
    Duration maxBackoff,
    Duration progressInterval,
    Duration shutdownTimeout,
    Duration retention,
    String instance,
    String idHeader,
    JsonSerializer serializer) {
  private static final System.Logger LOG = System.getLogger("commitsend");

  ThreadFactory daemons(String role) {
    var count = new AtomicInteger();
    return task -> {
      String name = "commitsend-" + inbox.consumer + "-" + role + "-" + count.incrementAndGet();
      var thread = new Thread(task, name);
      thread.setDaemon(true);
      return thread;
    };
  }

  void warn(String problem, Throwable cause) {
    LOG.log(System.Logger.Level.WARNING, prefix() + problem + ": " + Errors.describe(cause));
  }

  void error(String problem, Throwable cause) {
    LOG.log(System.Logger.Level.ERROR, prefix() + problem, cause);
  }

  private String prefix() {
    return "consumer \"" + inbox.consumer + "\": ";
  }
}

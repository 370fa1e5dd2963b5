package commitsend;

import java.time.Instant;

/** The state that a running consumer shares with its source. */
final class Session {
  final Settings settings;
  final StopSignal stop = new StopSignal();
  final Dispatcher dispatcher;

  /** The number of unapplied messages, or null if the source does not know it. */
  volatile Long waiting;

  /** When the source became unreadable, or null. Messages may be waiting since then. */
  volatile Instant unreadableSince;

  private int failures;

  Session(Settings settings, MessageHandler handler) {
    this.settings = settings;
    dispatcher = new Dispatcher(settings, new Processor(settings, handler, stop), stop);
  }

  void sourceAvailable() {
    failures = 0;
    unreadableSince = null;
  }

  /** Logs a broker error and waits before the next connection attempt. */
  void sourceUnavailable(String problem, Throwable cause) throws InterruptedException {
    if (failures++ == 0) {
      unreadableSince = Instant.now();
    }
    waiting = null;
    settings.warn(problem + "; reconnecting", cause);
    stop.pauseAfterOutage(failures);
  }
}

package commitsend;

import java.sql.Connection;
import java.sql.SQLException;
import java.time.Duration;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;

/** Runs one attempt at a message, and decides whether a failure counts against it. */
final class Processor {
  enum Outcome {
    /** The message is applied, a duplicate, or dead-lettered. */
    FINISHED,
    UNFINISHED
  }

  private final Settings settings;
  private final Inbox inbox;
  private final MessageHandler handler;
  private final StopSignal stop;
  private final Set<Connection> handling = ConcurrentHashMap.newKeySet();
  private volatile boolean aborted;

  Processor(Settings settings, MessageHandler handler, StopSignal stop) {
    this.settings = settings;
    this.inbox = settings.inbox();
    this.handler = handler;
    this.stop = stop;
  }

  /** Waits on the calling worker during a database outage. Throws what must end the consumer. */
  Outcome process(Job job) throws Exception {
    var attempt = new Attempt(job);
    if (!untilAvailable(job, attempt::run) || aborted) {
      return Outcome.UNFINISHED;
    }
    Throwable error = attempt.error;
    if (error == null) {
      return Outcome.FINISHED;
    }
    job.failures++;
    boolean permanent = Errors.causes(error).anyMatch(PermanentException.class::isInstance);
    if (!permanent && job.failures < settings.maxAttempts()) {
      settings.warn("attempt " + job.failures + " at " + attempt.message + " failed", error);
      return Outcome.UNFINISHED;
    }
    if (!untilAvailable(job, () -> DeadLetters.store(inbox, job.envelope, job.failures, error))) {
      return Outcome.UNFINISHED;
    }
    settings.error(attempt.message + " was dead-lettered at attempt " + job.failures, error);
    return Outcome.FINISHED;
  }

  Duration retryDelay(Job job) {
    return Backoff.delay(settings.initialBackoff(), settings.maxBackoff(), job.failures);
  }

  /** Rolls back the running handlers' transactions by closing their connections. */
  void abort() {
    aborted = true;
    for (Connection tx : handling) {
      try {
        tx.abort(Runnable::run);
      } catch (SQLException e) {
        settings.warn("cannot abort a transaction at shutdown", e);
      }
    }
  }

  private interface Step {
    void run() throws Exception;
  }

  /** Repeats a step until it succeeds. Returns false if the job was abandoned before that. */
  private boolean untilAvailable(Job job, Step step) throws Exception {
    for (int outages = 1; !job.cancelled; outages++) {
      try {
        step.run();
        return true;
      } catch (Outage e) {
        settings.warn("database unavailable; no retry attempt is used", e.getCause());
      } catch (Exception e) {
        if (isSetupError(e)) {
          throw e;
        }
        settings.warn("database unavailable; no retry attempt is used", e);
      }
      stop.pauseAfterOutage(outages);
      if (stop.isSet()) {
        break;
      }
    }
    return false;
  }

  private static boolean isSetupError(Exception error) {
    return error instanceof NoTransactionException
        || Errors.sqlStates(error).anyMatch(Schema::isSetupError)
        || MySql.isSetupError(error);
  }

  /** An outage after the handler started. Its SQLSTATE says nothing about the outbox schema. */
  private static final class Outage extends Exception {
    private static final long serialVersionUID = 1L;

    Outage(Throwable cause) {
      super(cause);
    }
  }

  private final class Attempt {
    final ReceivedMessage message;

    /** The failure that counts against the message, or null. */
    Throwable error;

    private boolean started;
    private boolean returned;
    private boolean outage;

    Attempt(Job job) {
      message = new ReceivedMessage(job.envelope, job.failures + 1, settings.serializer());
    }

    /** Throws only failures that are not the message's fault. */
    void run() throws Exception {
      started = false;
      returned = false;
      outage = false;
      Runnable leaveTrace = Tracing.enter(message.headers());
      try {
        inbox.transactions.<Exception>run(this::transact);
      } catch (Throwable e) {
        if (!started) {
          throw e;
        }
        if (returned ? Errors.hasOutageState(e) : outage) {
          throw new Outage(e);
        }
        error = e;
      } finally {
        leaveTrace.run();
      }
    }

    private void transact(Connection tx) throws Exception {
      try {
        acceptAndHandle(tx);
      } catch (Exception e) {
        // After a failover, a pooled connection to the old primary stays read-only.
        if (MySql.isReadOnly(e) && !tx.isClosed() && MySql.is(tx)) {
          tx.abort(Runnable::run);
        }
        throw e;
      }
    }

    private void acceptAndHandle(Connection tx) throws Exception {
      if (!inbox.accept(tx, message.id())) {
        return;
      }
      started = true;
      handling.add(tx);
      try {
        if (aborted) {
          throw new IllegalStateException("the shutdown timeout has passed");
        }
        Inbox.runGuarded(tx, guarded -> handler.handle(message, guarded));
        returned = true;
      } catch (Throwable e) {
        // A handler may leave the interrupt flag set, which would fail the worker's next wait.
        Thread.interrupted();
        outage = isOutage(tx, e);
        throw e;
      } finally {
        handling.remove(tx);
        Thread.interrupted();
      }
    }
  }

  /** The handler may use other databases too, so the state of its own transaction decides. */
  private static boolean isOutage(Connection tx, Throwable error) {
    try {
      Inbox.ping(tx);
      // MySQL's errors leave the connection usable, so there the error decides.
      return MySql.is(tx) && MySql.isOutage(error);
    } catch (SQLException e) {
      if (Errors.hasOutageState(error)) {
        return true;
      }
      // A pool also closes a connection after some ordinary SQL errors.
      return !Inbox.ABORTED.equals(e.getSQLState()) && Errors.sqlStates(error).findAny().isEmpty();
    }
  }
}

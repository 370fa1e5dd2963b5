package commitsend;

import commitsend.Lines.Batch;
import java.time.Duration;
import java.util.Arrays;
import java.util.Comparator;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ScheduledExecutorService;
import java.util.concurrent.ThreadFactory;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.stream.Collectors;

/** Runs one thread for each worker, and ends the attempts that outlast a timeout or a shutdown. */
final class WorkerThreads {
  private static final long WATCH_MILLIS = 100;
  private static final long WATCH_IDLE_MILLIS = 1000;
  private static final Duration TERMINATION_TIMEOUT = Duration.ofSeconds(5);

  /** After the shutdown's timeout, interrupted handlers may clean up and finished ones commit. */
  private static final Duration CLEANUP_TIMEOUT = Duration.ofSeconds(1);

  private final State state;
  private final Worker worker;
  private final ScheduledExecutorService timer;
  private final ThreadFactory factory;

  /** Without the threads that a timeout has replaced. */
  private final Set<Thread> threads = ConcurrentHashMap.newKeySet();

  private final Map<Attempt, Batch> attempts = new ConcurrentHashMap<>();
  private final AtomicBoolean watchesSoon = new AtomicBoolean();
  private volatile boolean drained;

  WorkerThreads(State state, ScheduledExecutorService timer) {
    this.state = state;
    this.timer = timer;
    worker = new Worker(state.settings, state.database, state.activity);
    factory = state.settings.daemons("worker");
  }

  void start() {
    for (int i = 0; i < state.settings.workers(); i++) {
      spawn(null, null);
    }
    timer.scheduleWithFixedDelay(this::watch, 0, WATCH_IDLE_MILLIS, TimeUnit.MILLISECONDS);
  }

  /** Waits for running attempts after the stop signal, and abandons them at the timeout. */
  void drain() throws InterruptedException {
    if (drained) {
      return;
    }
    join(threads, state.settings.shutdownTimeout());
    drained = true;
    timer.shutdownNow();
    // Cancelling a statement needs a new connection, for which the others must not wait.
    Set<Thread> terminating =
        attempts.keySet().stream()
            .filter(Attempt::abandon)
            .map(attempt -> factory.newThread(attempt::terminate))
            .collect(Collectors.toSet());
    if (!terminating.isEmpty()) {
      state.settings.warn(
          "shutdownTimeout has passed, so running handlers are interrupted; their messages use no"
              + " attempt");
    }
    terminating.forEach(Thread::start);
    join(terminating, TERMINATION_TIMEOUT);
    join(threads, CLEANUP_TIMEOUT);
  }

  /** Returns the running handlers, the oldest first. */
  List<Attempt.Running> running() {
    return attempts.keySet().stream()
        .flatMap(attempt -> attempt.running().stream())
        .sorted(Comparator.comparingLong(Attempt.Running::millis).reversed())
        .toList();
  }

  /** Returns whether a handler waits in {@code System.exit} for the shutdown hooks. */
  boolean isHandlerExiting() {
    return attempts.keySet().stream()
        .flatMap(attempt -> Arrays.stream(attempt.thread.getStackTrace()))
        .anyMatch(at ->
            at.getClassName().equals(Runtime.class.getName()) && at.getMethodName().equals("exit"));
  }

  private void spawn(Attempt overdue, Batch batch) {
    Thread thread = factory.newThread(() -> work(overdue, batch));
    thread.start();
    threads.add(thread);
  }

  /** A worker that replaces another one first concludes the attempt that timed out. */
  private void work(Attempt overdue, Batch ofOverdue) {
    try {
      if (overdue != null) {
        overdue.terminate();
        worker.conclude(overdue);
      }
      Batch batch = state.scheduler.next(ofOverdue, true);
      while (batch != null) {
        batch = process(batch);
      }
    } catch (Throwable e) {
      state.stop.fail(e);
    }
  }

  /** Returns the next batch, or null if this thread must end. */
  private Batch process(Batch batch) throws InterruptedException {
    if (batch.jobs().get(0).deferral != null) {
      worker.requeuer.store(batch.jobs());
      return state.scheduler.next(batch, false);
    }
    Attempt attempt = worker.prepare(batch.jobs());
    attempts.put(attempt, batch);
    watchSoon();
    boolean finished = !drained && attempt.run(state.careful);
    attempts.remove(attempt);
    if (!finished) {
      return null;
    }
    worker.conclude(attempt);
    return state.scheduler.next(batch, !attempt.handled.isEmpty());
  }

  private void watchSoon() {
    if (!drained && watchesSoon.compareAndSet(false, true)) {
      Runnable task =
          () -> {
            watchesSoon.set(false);
            watch();
          };
      timer.schedule(task, WATCH_MILLIS, TimeUnit.MILLISECONDS);
    }
  }

  private void watch() {
    try {
      state.updateSuspension();
      state.database.functions.giveBack(state.scheduler);
      attempts.forEach(this::watch);
      state.database.pool.reportLongWait();
      if (!state.ready || !attempts.isEmpty()) {
        watchSoon();
      }
    } catch (Throwable e) {
      state.stop.fail(e);
    }
  }

  private void watch(Attempt attempt, Batch batch) {
    if (attempt.abandonIfOverdue()) {
      attempts.remove(attempt);
      spawn(attempt, batch);
      threads.remove(attempt.thread);
    } else if (attempt instanceof DeliveryAttempt delivery) {
      delivery.cancelIfRevoked();
    }
  }

  /** The set may change during the wait. */
  private static void join(Set<Thread> threads, Duration timeout) throws InterruptedException {
    long deadline = System.nanoTime() + TimeUnit.MILLISECONDS.toNanos(Backoff.millis(timeout));
    while (deadline - System.nanoTime() > 0) {
      Thread alive = threads.stream().filter(Thread::isAlive).findAny().orElse(null);
      if (alive == null) {
        return;
      }
      alive.join(WATCH_MILLIS);
    }
  }
}

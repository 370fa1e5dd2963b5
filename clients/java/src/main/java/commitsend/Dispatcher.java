package commitsend;

import java.time.Duration;
import java.time.Instant;
import java.util.ArrayDeque;
import java.util.Comparator;
import java.util.HashMap;
import java.util.Map;
import java.util.concurrent.ScheduledThreadPoolExecutor;
import java.util.concurrent.TimeUnit;

/**
 * Runs jobs on a pool of workers, one at a time and in order for each key. Only the first job of a
 * key is scheduled, so a job that waits for a retry delays its own key and occupies no worker.
 */
final class Dispatcher {
  private final Map<Object, ArrayDeque<Job>> lanes = new HashMap<>();
  private final Processor processor;
  private final StopSignal stop;
  private final ScheduledThreadPoolExecutor workers;
  private final Duration shutdownTimeout;

  Dispatcher(Settings settings, Processor processor, StopSignal stop) {
    this.processor = processor;
    this.stop = stop;
    shutdownTimeout = settings.shutdownTimeout();
    workers = new ScheduledThreadPoolExecutor(settings.workers(), settings.daemons("worker"));
    workers.setRemoveOnCancelPolicy(true);
    workers.setExecuteExistingDelayedTasksAfterShutdownPolicy(false);
  }

  synchronized void submit(Job job) {
    ArrayDeque<Job> lane = lanes.computeIfAbsent(job.lane, key -> new ArrayDeque<>(1));
    lane.add(job);
    if (lane.size() == 1) {
      schedule(job, Duration.ZERO);
    }
  }

  /** Drops the jobs of an owner. A running one stays first in its lane until its attempt ends. */
  synchronized void cancel(Object owner) {
    for (ArrayDeque<Job> lane : lanes.values()) {
      Job first = lane.peek();
      lane.forEach(job -> job.cancelled |= job.owner == owner);
      lane.removeIf(job -> job.cancelled && !job.running);
      if (lane.peek() != first) {
        if (first.scheduled != null) {
          first.scheduled.cancel(false);
        }
        if (!lane.isEmpty()) {
          schedule(lane.peek(), Duration.ZERO);
        }
      }
    }
    lanes.values().removeIf(ArrayDeque::isEmpty);
  }

  /** Returns the time of the oldest unfinished message, or null. */
  synchronized Instant oldest() {
    return lanes.values().stream()
        .flatMap(ArrayDeque::stream)
        .map(job -> job.envelope.time)
        .min(Comparator.naturalOrder())
        .orElse(null);
  }

  /** Waits for running attempts after the stop signal, and aborts them at the timeout. */
  void drain() throws InterruptedException {
    synchronized (this) {
      if (workers.isShutdown()) {
        return;
      }
      workers.shutdown();
    }
    if (!workers.awaitTermination(shutdownTimeout.toMillis(), TimeUnit.MILLISECONDS)) {
      processor.abort();
      workers.shutdownNow();
    }
  }

  private void schedule(Job job, Duration delay) {
    if (!workers.isShutdown()) {
      job.scheduled = workers.schedule(() -> run(job), delay.toMillis(), TimeUnit.MILLISECONDS);
    }
  }

  private void run(Job job) {
    synchronized (this) {
      if (job.cancelled || stop.isSet()) {
        return;
      }
      job.running = true;
    }
    try {
      finish(job, processor.process(job));
    } catch (Throwable e) {
      stop.fail(e);
    }
  }

  private void finish(Job job, Processor.Outcome outcome) {
    if (outcome == Processor.Outcome.FINISHED) {
      job.acknowledge.run();
    }
    synchronized (this) {
      job.running = false;
      if (outcome != Processor.Outcome.FINISHED && !job.cancelled) {
        schedule(job, processor.retryDelay(job));
        return;
      }
      ArrayDeque<Job> lane = lanes.get(job.lane);
      lane.remove();
      if (lane.isEmpty()) {
        lanes.remove(job.lane);
      } else {
        schedule(lane.peek(), Duration.ZERO);
      }
    }
  }
}

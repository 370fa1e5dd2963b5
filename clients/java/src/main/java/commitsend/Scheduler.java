package commitsend;

import commitsend.Lines.Batch;
import commitsend.Lines.Line;
import commitsend.Window.Held;
import java.time.Instant;
import java.util.Comparator;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.ScheduledExecutorService;
import java.util.concurrent.TimeUnit;
import java.util.function.Predicate;

/**
 * Hands jobs to workers, in order for each key. A job that waits delays its own key and occupies no
 * worker. Jobs from the queue that do not start soon are given back to the other processes.
 */
final class Scheduler {
  private static final long GIVE_BACK_NANOS = TimeUnit.SECONDS.toNanos(1);
  private static final long LEASE_NANOS = TimeUnit.SECONDS.toNanos(5);

  /** A handler without a transaction starts only under a lease that is at most this old. */
  private static final long LEASE_FRESH_NANOS = TimeUnit.SECONDS.toNanos(4);

  final Window window;
  private final Settings settings;
  private final StopSignal stop;
  private final Queue queue;
  private final ScheduledExecutorService timer;
  private final Map<Object, Lane> lanes = new HashMap<>();
  private final Set<String> heldLanes = new HashSet<>();
  private final Lines lines;
  private int deferredJobs;
  private long deferredBytes;
  private volatile Held held = new Held(0, 0, 0, false);
  private boolean finishedAny;
  private volatile boolean suspended;

  /** When the last successful fetch began. */
  private long renewedNanos = System.nanoTime();

  Scheduler(Settings settings, StopSignal stop, Queue queue, ScheduledExecutorService timer) {
    this.settings = settings;
    this.stop = stop;
    this.queue = queue;
    this.timer = timer;
    window = new Window(settings.workers(), settings.batchSize());
    lines = new Lines(settings.batchSize());
    stop.whenSet(this::wakeAll);
  }

  synchronized void submit(List<Job> jobs) {
    long now = System.nanoTime();
    for (Job job : jobs) {
      Lane lane = lanes.computeIfAbsent(job.lane, key -> new Lane(job, now));
      lane.jobs.add(job);
      if (lane.jobs.size() == 1) {
        lines.add(lane);
      }
      if (job.deferred()) {
        heldLanes.add(job.queueLane());
        count(job, 1);
      }
    }
    changed();
  }

  /** Submits the jobs of a fetch, which has also renewed the leases. */
  synchronized void fetched(List<Job> jobs, long beganNanos) {
    // This fetch may have come too late.
    if (isLeaseOlderThan(LEASE_NANOS)) {
      giveBack();
    }
    renewedNanos = beganNanos;
    submit(jobs);
  }

  /** While it is suspended, it starts no job, and gives back those of the queue. */
  synchronized void suspend(boolean value) {
    if (suspended != value) {
      suspended = value;
      changed();
    }
  }

  boolean isSuspended() {
    return suspended;
  }

  synchronized boolean isSuspendedAndIdle() {
    return suspended && lines.running() == 0;
  }

  /** Takes no lock. */
  Held held() {
    return held;
  }

  synchronized Set<String> heldLanes() {
    return Set.copyOf(heldLanes);
  }

  /** Drops the jobs of an owner. Running ones stay first in their lane until their attempt ends. */
  synchronized void cancel(Object owner) {
    for (Lane lane : lanes.values()) {
      lane.jobs.forEach(job -> job.revoked |= job.owner == owner);
      boolean dropped = lane.jobs.removeIf(job -> job.revoked && !job.running);
      if (dropped && lines.remove(lane) && !lane.jobs.isEmpty()) {
        lines.add(lane);
      }
    }
    lanes.values().removeIf(lane -> lane.jobs.isEmpty());
    changed();
  }

  /** Sends the jobs that have waited in memory for this long to the queue, with their lanes. */
  synchronized void moveToQueueAfter(long nanos) {
    long now = System.nanoTime();
    for (Lane lane : lanes.values()) {
      if (!lane.deferred
          && lane.jobs.stream().anyMatch(job -> !job.running && now - job.receivedNanos > nanos)) {
        lane.moveToQueue();
      }
    }
  }

  /** Drops the queue's jobs that have waited too long, and all at a shutdown or a lost lease. */
  synchronized void giveBack() {
    boolean lost = isLeaseOlderThan(LEASE_NANOS);
    long now = System.nanoTime();
    for (String key : List.copyOf(heldLanes)) {
      Lane lane = lanes.get(key);
      if (lost || suspended || stop.isSet()) {
        lane.jobs.forEach(job -> job.revoked |= lost && job.running);
        dropLast(lane, job -> !job.hasUnstoredResult());
      } else if (now - lane.createdNanos >= GIVE_BACK_NANOS) {
        dropLast(lane, Job::mayBeGivenBack);
      }
      if (lane.jobs.isEmpty()) {
        if (lane.line != null && lines.budget(lane.line) > 0) {
          window.reset();
        }
        lines.remove(lane);
        lanes.remove(key);
        heldLanes.remove(key);
        queue.gaveBack();
      }
    }
    changed();
  }

  /** Returns the time of the oldest unfinished message, or null. */
  synchronized Instant oldest() {
    return lanes.values().stream()
        .flatMap(lane -> lane.jobs.stream())
        .map(job -> job.envelope.boundedTime())
        .min(Comparator.naturalOrder())
        .orElse(null);
  }

  /** Returns whether a job has finished since the last call, or none could. */
  synchronized boolean takeProgress() {
    boolean progress = finishedAny || suspended || lanes.isEmpty();
    finishedAny = false;
    return progress;
  }

  /** Releases {@code done}, which may be null, and waits for work. Returns null after the stop. */
  synchronized Batch next(Batch done, boolean handlerRan) throws InterruptedException {
    if (done != null) {
      if (handlerRan && done.line().deferred()) {
        window.record((System.nanoTime() - done.takenNanos()) / 1e6);
      }
      release(done);
    }
    while (true) {
      Line line = nextLine();
      Batch batch =
          line == null || lines.isExclusive(line) ? null : lines.take(line, System.nanoTime());
      changed();
      if (batch != null) {
        return batch;
      }
      if (stop.isSet()) {
        return null;
      }
      wait();
    }
  }

  private void release(Batch batch) {
    lines.release(batch);
    for (Job job : batch.jobs()) {
      finishedAny |= job.finished;
      Lane lane = lanes.get(job.lane);
      lane.advanced = job.advanced;
      if (job.finished || job.revoked) {
        lane.jobs.remove(job);
        count(job, -1);
      }
      if (job.finished && job.deferred() && !job.advanced) {
        // The jobs after one that waits in the database cannot run now.
        dropLast(lane, follower -> true);
      }
      if (job.movesLane && !job.revoked) {
        lane.moveToQueue();
      }
    }
    boolean fetchSoon = false;
    for (Lane lane : batch.lanes()) {
      Job first = lane.jobs.peek();
      if (first == null) {
        lanes.remove(lane.key);
        fetchSoon |= heldLanes.remove(lane.key) && lane.advanced;
      } else if (first.pause == null || stop.isSet()) {
        lines.add(lane);
      } else {
        fetchSoon |= first.awaitsQueue();
        timer.schedule(() -> resume(lane), first.pause.toMillis(), TimeUnit.MILLISECONDS);
      }
    }
    for (Job job : batch.jobs()) {
      job.running = false;
      job.pause = null;
    }
    queue.released(batch.jobs(), fetchSoon);
  }

  /** Drops waiting jobs from the end of a lane. A later fetch returns them. */
  private void dropLast(Lane lane, Predicate<Job> droppable) {
    while (!lane.jobs.isEmpty()
        && !lane.jobs.getLast().running
        && droppable.test(lane.jobs.getLast())) {
      count(lane.jobs.removeLast(), -1);
    }
  }

  private void count(Job job, int change) {
    if (job.deferred()) {
      deferredJobs += change;
      deferredBytes += change * job.size;
    }
  }

  private synchronized void resume(Lane lane) {
    if (!lane.jobs.isEmpty()) {
      lines.add(lane);
      changed();
    }
  }

  private synchronized void wakeAll() {
    notifyAll();
  }

  /** Wakes a worker if a batch can start, and lets the queue plan its next fetch. */
  private void changed() {
    Line line = nextLine();
    boolean exclusive = lines.isExclusive(line);
    if (line != null && !exclusive) {
      notify();
    }
    int idle = line != null || exclusive ? 0 : settings.workers() - lines.running();
    held = new Held(deferredJobs, deferredBytes, idle, exclusive || line == null && idle == 0);
    queue.replan();
  }

  private Line nextLine() {
    return suspended || stop.isSet() ? null : lines.next(!isLeaseOlderThan(LEASE_FRESH_NANOS));
  }

  /** A handler in a transaction does not depend on its lease, because its claim holds a lock. */
  private boolean isLeaseOlderThan(long nanos) {
    return !settings.transactional() && System.nanoTime() - renewedNanos > nanos;
  }
}

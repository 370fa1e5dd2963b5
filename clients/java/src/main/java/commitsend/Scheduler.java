package commitsend;

import java.time.Instant;
import java.util.ArrayDeque;
import java.util.ArrayList;
import java.util.Comparator;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.Executors;
import java.util.concurrent.ScheduledExecutorService;
import java.util.concurrent.ThreadFactory;
import java.util.concurrent.TimeUnit;

/**
 * Hands jobs to workers, in order for each key. A lane is either ready, paused or taken by one
 * worker, so a job that waits delays its own key and occupies no worker.
 *
 * <p>Lanes from the broker and from the database wait in two lines, which take turns. So neither
 * kind starves the other, and no batch mixes them.
 */
final class Scheduler {
  private static final long TIMEOUT_CHECK_MILLIS = 100;

  /** What the process holds of the database's queue. */
  record Held(int lanes, int jobs, long bytes) {}

  interface Listener {
    /** Runs under the scheduler's lock. See {@link Queue#released}. */
    void released(List<Job> jobs, boolean laneEnded);
  }

  private static final class Lane {
    final Object key;
    final ArrayDeque<Job> jobs = new ArrayDeque<>(1);

    /** Its last job was applied or dead-lettered. */
    boolean advanced;

    /** Its jobs come from the queue. */
    final boolean deferred;

    Lane(Job first) {
      key = first.lane;
      deferred = first.deferred();
    }
  }

  private final Settings settings;
  private final Worker worker;
  private final StopSignal stop;
  private final Listener listener;
  private final ThreadFactory threads;
  private final ScheduledExecutorService timer;
  private final Map<Object, Lane> lanes = new HashMap<>();

  /** May contain lanes that a revocation has emptied. */
  private final ArrayDeque<Lane> brokerLine = new ArrayDeque<>();

  private final ArrayDeque<Lane> queueLine = new ArrayDeque<>();
  private final Set<String> heldLanes = new HashSet<>();
  private int deferredJobs;
  private long deferredBytes;
  private volatile Held held = new Held(0, 0, 0);
  private boolean queuesTurn;
  private final Map<Attempt, List<Lane>> running = new HashMap<>();
  private boolean runningAlone;
  private boolean finishedAny;
  private boolean drained;

  Scheduler(Settings settings, Worker worker, StopSignal stop, Listener listener) {
    this.settings = settings;
    this.worker = worker;
    this.stop = stop;
    this.listener = listener;
    threads = settings.daemons("worker");
    timer = Executors.newSingleThreadScheduledExecutor(settings.daemons("timer"));
  }

  void start() {
    for (int i = 0; i < settings.workers(); i++) {
      threads.newThread(() -> work(null)).start();
    }
    timer.scheduleWithFixedDelay(
        this::replaceOverdueWorkers, 0, TIMEOUT_CHECK_MILLIS, TimeUnit.MILLISECONDS);
  }

  synchronized void submit(List<Job> jobs) {
    for (Job job : jobs) {
      Lane lane = lanes.computeIfAbsent(job.lane, key -> new Lane(job));
      lane.jobs.add(job);
      if (lane.jobs.size() == 1) {
        makeReady(lane);
      }
      if (job.deferred()) {
        heldLanes.add(job.queueLane());
        count(job, 1);
      }
    }
    held = new Held(heldLanes.size(), deferredJobs, deferredBytes);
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
      lane.jobs.removeIf(job -> job.revoked && !job.running);
    }
    lanes.values().removeIf(lane -> lane.jobs.isEmpty());
  }

  /** Returns the time of the oldest unfinished message, or null. */
  synchronized Instant oldest() {
    return lanes.values().stream()
        .flatMap(lane -> lane.jobs.stream())
        .map(job -> job.envelope.boundedTime())
        .min(Comparator.naturalOrder())
        .orElse(null);
  }

  /** Returns whether a job has finished since the last call, or there is none. */
  synchronized boolean takeProgress() {
    boolean progress = finishedAny || lanes.isEmpty();
    finishedAny = false;
    return progress;
  }

  /** Waits for running attempts after the stop signal, and abandons them at the timeout. */
  void drain() throws InterruptedException {
    List<Attempt> unfinished;
    synchronized (this) {
      if (drained) {
        return;
      }
      drained = true;
      notifyAll();
      long began = System.nanoTime();
      long timeout = Backoff.millis(settings.shutdownTimeout());
      for (long left = timeout; !running.isEmpty() && left > 0; ) {
        wait(left);
        left = timeout - TimeUnit.NANOSECONDS.toMillis(System.nanoTime() - began);
      }
      timer.shutdownNow();
      unfinished = running.keySet().stream().filter(Attempt::abandon).toList();
    }
    unfinished.forEach(Attempt::terminate);
  }

  /** A worker that replaces another one first concludes the attempt that timed out. */
  private void work(Attempt overdue) {
    Attempt attempt = overdue;
    try {
      if (overdue != null) {
        overdue.terminate();
        worker.conclude(overdue);
      }
      do {
        attempt = next(attempt);
      } while (attempt != null && worker.process(attempt));
    } catch (Throwable e) {
      stop.fail(e);
    }
  }

  private synchronized void replaceOverdueWorkers() {
    for (Attempt attempt : running.keySet()) {
      if (attempt.abandonIfOverdue()) {
        threads.newThread(() -> work(attempt)).start();
      }
    }
  }

  /** Releases {@code done}, which may be null, and waits for work. Returns null after the stop. */
  private synchronized Attempt next(Attempt done) throws InterruptedException {
    if (done != null) {
      release(done);
    }
    while (!stop.isSet()) {
      while (!brokerLine.isEmpty() && brokerLine.peek().jobs.isEmpty()) {
        brokerLine.remove();
      }
      boolean fromQueue = brokerLine.isEmpty() || queuesTurn && !queueLine.isEmpty();
      ArrayDeque<Lane> ready = fromQueue ? queueLine : brokerLine;
      if (!ready.isEmpty()
          && !runningAlone
          && (running.isEmpty() || !ready.peek().jobs.peek().alone)) {
        Attempt attempt = take(ready);
        queuesTurn = !fromQueue;
        if (!brokerLine.isEmpty() || !queueLine.isEmpty()) {
          notify();
        }
        return attempt;
      }
      wait();
    }
    notifyAll();
    return null;
  }

  private Attempt take(ArrayDeque<Lane> ready) {
    var jobs = new ArrayList<Job>();
    var taken = new ArrayList<Lane>();
    int limit = settings.batchSize();
    while (!ready.isEmpty()) {
      Lane lane = ready.peek();
      int before = jobs.size();
      for (Job job : lane.jobs) {
        int most = Math.min(limit, job.deferral != null ? 1 : job.limit);
        if (jobs.size() >= most) {
          break;
        }
        limit = most;
        job.running = true;
        jobs.add(job);
      }
      if (jobs.size() == before) {
        break;
      }
      taken.add(ready.remove());
    }
    runningAlone = jobs.get(0).alone;
    Attempt attempt = worker.prepare(jobs);
    running.put(attempt, taken);
    return attempt;
  }

  private void release(Attempt attempt) {
    runningAlone = false;
    for (Job job : attempt.jobs) {
      finishedAny |= job.finished;
      Lane lane = lanes.get(job.lane);
      lane.advanced = job.advanced;
      if (job.finished || job.revoked) {
        lane.jobs.remove(job);
        count(job, -1);
      }
      if (job.finished && job.deferred() && !job.advanced) {
        dropFollowers(lane.jobs);
      }
    }
    boolean laneEnded = false;
    for (Lane lane : running.remove(attempt)) {
      Job first = lane.jobs.peek();
      if (first == null) {
        lanes.remove(lane.key);
        laneEnded |= heldLanes.remove(lane.key) && lane.advanced;
      } else if (first.pause == null || stop.isSet()) {
        lineOf(lane).add(lane);
      } else {
        timer.schedule(() -> makeReady(lane), first.pause.toMillis(), TimeUnit.MILLISECONDS);
      }
    }
    boolean concernsQueue = false;
    for (Job job : attempt.jobs) {
      job.running = false;
      job.pause = null;
      concernsQueue |= job.deferred() || job.dueIn != null;
    }
    if (concernsQueue) {
      held = new Held(heldLanes.size(), deferredJobs, deferredBytes);
      listener.released(attempt.jobs, laneEnded);
    }
  }

  /** The jobs after one that waits in the database cannot run now. A later fetch returns them. */
  private void dropFollowers(ArrayDeque<Job> lane) {
    while (!lane.isEmpty() && !lane.peekLast().running) {
      count(lane.removeLast(), -1);
    }
  }

  private void count(Job job, int change) {
    if (job.deferred()) {
      deferredJobs += change;
      deferredBytes += change * job.size;
    }
  }

  private ArrayDeque<Lane> lineOf(Lane lane) {
    return lane.deferred ? queueLine : brokerLine;
  }

  private synchronized void makeReady(Lane lane) {
    lineOf(lane).add(lane);
    notify();
  }
}

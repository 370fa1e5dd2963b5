package commitsend;

import java.sql.SQLException;
import java.time.Instant;
import java.util.ArrayList;
import java.util.List;
import java.util.PriorityQueue;
import java.util.Set;
import java.util.concurrent.Future;
import java.util.concurrent.ScheduledExecutorService;
import java.util.concurrent.TimeUnit;

/** Fetches jobs from the consumer's queue in the database, on the maintenance thread. */
final class Queue {
  /** Well within a lease, which lasts 5 s. */
  private static final long RENEW_MILLIS = 1000;

  /** Further retries wait for the next fetch, so memory does not grow with the failing keys. */
  private static final int BACKOFFS_MAX = 1024;

  private final State state;
  private final ConsumerDatabase database;
  private final ScheduledExecutorService timer;
  private final long origin = System.nanoTime();

  // The rest is guarded by this object, whose holder never takes the scheduler's lock. Times are
  // in milliseconds since the origin.
  private final PriorityQueue<Long> backoffs = new PriorityQueue<>();
  private final Traffic traffic = new Traffic();
  private long fetchedAt;
  private long pause;
  private boolean listening;
  private boolean failed;
  private boolean closed;

  /** A lane was given back, and only a fetch releases its lease. */
  private boolean mustRelease;

  /** Null before the start and during a fetch. */
  private Future<?> planned;

  private long plannedAt;

  Queue(State state, ScheduledExecutorService timer) {
    this.state = state;
    this.timer = timer;
    database = state.database;
  }

  synchronized void start() {
    plan(now());
  }

  /** Fetches no more, and ends this process's leases. */
  void close() throws SQLException {
    synchronized (this) {
      closed = true;
    }
    database.query(tx -> database.functions.fetchLanes(tx, Set.of(), 0, 1));
  }

  /** With {@code fetchSoon}, the queue probably has messages that can run. */
  synchronized void released(List<Job> jobs, boolean fetchSoon) {
    mustRelease |= state.stop.isSet() && jobs.get(0).deferred();
    if (fetchSoon) {
      pause = Math.min(pause, Traffic.PAUSE_MIN);
    }
    for (Job job : jobs) {
      if (job.dueIn != null && backoffs.size() < BACKOFFS_MAX) {
        backoffs.add(now() + job.dueIn.toMillis() + 1);
      }
    }
  }

  /** Makes a fetch due, also after one that is running. */
  synchronized void wake(boolean listening) {
    this.listening = listening;
    pause = Math.min(pause, Traffic.PAUSE_MIN);
    replan();
  }

  synchronized void gaveBack() {
    mustRelease = true;
  }

  /** Brings the next fetch forward, if it has become due earlier. */
  synchronized void replan() {
    long dueAt = dueAt();
    if (planned != null && dueAt < plannedAt && plannedAt > now()) {
      planned.cancel(false);
      plan(dueAt);
    }
  }

  private void plan(long at) {
    plannedAt = at;
    planned = timer.schedule(this::poll, at - now(), TimeUnit.MILLISECONDS);
  }

  private void poll() {
    synchronized (this) {
      if (closed) {
        return;
      }
      // If this task began while `replan` replaced it, this cancels the replacement.
      planned.cancel(false);
      planned = null;
      fetchedAt = now();
      pause = RENEW_MILLIS;
      failed = true;
      mustRelease = false;
      while (!backoffs.isEmpty() && backoffs.peek() <= fetchedAt) {
        backoffs.remove();
      }
    }
    try {
      try {
        if (!database.isUnavailable() || !state.stop.isSet() && database.probe()) {
          fetch();
        }
      } catch (SQLException | RuntimeException e) {
        database.failed("cannot fetch from its queue", e);
      }
    } catch (InterruptedException e) {
      Thread.currentThread().interrupt();
    } catch (Error e) {
      state.stop.fail(e);
    }
    synchronized (this) {
      plan(dueAt());
    }
  }

  private void fetch() throws SQLException {
    InboxFunctions functions = database.functions;
    long began = System.nanoTime();
    int room = room();
    // Read before the call, because a job that finishes meanwhile leaves an outdated row.
    Set<String> held = state.scheduler.heldLanes();
    int laneRows = state.scheduler.window.laneRows();
    List<InboxFunctions.QueueRow> rows =
        database.query(tx -> functions.fetchLanes(tx, held, room, laneRows));
    var jobs = new ArrayList<Job>(rows.size());
    for (InboxFunctions.QueueRow row : rows) {
      if (!held.contains(References.lane(row.reference()))) {
        jobs.add(open(row));
      }
    }
    state.scheduler.fetched(jobs, began);
    pace(room, jobs.size());
    if (!state.hasBroker) {
      state.sourceFetched();
    }
  }

  private Job open(InboxFunctions.QueueRow row) {
    var job = new Job(row);
    job.limit = database.functions.batchLimit(row);
    job.envelope.topic = "";
    job.envelope.time = Instant.now();
    try {
      StoredEnvelope.read(row.envelope(), job.envelope);
    } catch (RuntimeException e) {
      String error = "cannot read the deferred message's envelope: " + Errors.describe(e);
      job.deferral = new Deferral(error, e, null, null, true);
    }
    return job;
  }

  private synchronized void pace(int asked, int returned) {
    failed = false;
    if (returned > 0) {
      traffic.gotRows(now());
    }
    if (database.functions.mayHaveMore(asked, returned)) {
      pause = 0;
    } else if (!state.hasBroker && !listening) {
      pause = Math.min(pause, traffic.pause(now()));
    }
  }

  private long dueAt() {
    if (mustRelease && !failed) {
      return fetchedAt;
    }
    if (failed || room() == 0) {
      return fetchedAt + RENEW_MILLIS;
    }
    return Math.min(fetchedAt + pause, backoffs.isEmpty() ? Long.MAX_VALUE : backoffs.peek());
  }

  /** Returns the number of rows to ask for. */
  private int room() {
    return state.stop.isSet() || state.scheduler.isSuspended()
        ? 0
        : state.scheduler.window.room(state.scheduler.held());
  }

  private long now() {
    return TimeUnit.NANOSECONDS.toMillis(System.nanoTime() - origin);
  }
}

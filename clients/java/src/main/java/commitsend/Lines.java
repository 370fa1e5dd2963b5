package commitsend;

import java.util.ArrayList;
import java.util.HashMap;
import java.util.LinkedHashMap;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;

/**
 * Forms batches from the ready lanes. There is one line for each source and suspect limit, and the
 * lines take turns. So none starves another, and no batch mixes them. The scheduler guards it.
 */
final class Lines {
  /** Bounds how long a move to the queue locks its lane. */
  private static final int MOVES_MAX = 64;

  record Line(boolean deferred, int suspectLimit) {}

  /** What a worker has taken. The jobs of a lane are adjacent. */
  record Batch(List<Job> jobs, List<Lane> lanes, Line line, long takenNanos) {}

  private final int batchSize;

  /** In the order of their turns. An empty one keeps its turn, for lanes that are fetched again. */
  private final Map<Line, Set<Lane>> lines = new LinkedHashMap<>();

  /** For each suspect limit, the number of messages that run under it. */
  private final Map<Integer, Integer> suspects = new HashMap<>();

  private int running;
  private boolean runningAlone;

  Lines(int batchSize) {
    this.batchSize = batchSize;
  }

  void add(Lane lane) {
    lane.line = new Line(lane.deferred, lane.jobs.element().suspectLimit);
    lines.computeIfAbsent(lane.line, line -> new LinkedHashSet<>()).add(lane);
  }

  /** Returns whether the lane was ready. */
  boolean remove(Lane lane) {
    if (lane.line == null) {
      return false;
    }
    lines.get(lane.line).remove(lane);
    lane.line = null;
    return true;
  }

  int running() {
    return running;
  }

  /** Returns the line whose turn it is, among those below their limit, or null. */
  Line next(boolean withQueue) {
    for (Line line : lines.keySet()) {
      if (!lines.get(line).isEmpty() && (withQueue || !line.deferred) && budget(line) > 0) {
        return line;
      }
    }
    return null;
  }

  /** Returns whether a job runs alone, or waits to do so in {@code next}, which may be null. */
  boolean isExclusive(Line next) {
    return runningAlone || next != null && running > 0 && first(next).jobs.element().alone;
  }

  /** Returns how many more messages of this line may run now. */
  int budget(Line line) {
    int limit = line.suspectLimit;
    return limit == 0 ? Integer.MAX_VALUE : limit - suspects.getOrDefault(limit, 0);
  }

  Batch take(Line line, long nowNanos) {
    var batch = new Batch(new ArrayList<>(), new ArrayList<>(), line, nowNanos);
    if (first(line).jobs.element().deferral == null) {
      fillForAttempt(batch);
    } else {
      fillWithDeferrals(batch, first(line));
    }
    batch.jobs.forEach(job -> job.running = true);
    batch.lanes.forEach(this::remove);
    lines.put(line, lines.remove(line));
    running++;
    runningAlone = batch.jobs.get(0).alone;
    suspects.merge(line.suspectLimit, batch.jobs.size(), Integer::sum);
    return batch;
  }

  void release(Batch batch) {
    running--;
    runningAlone = false;
    suspects.merge(batch.line.suspectLimit, -batch.jobs.size(), Integer::sum);
  }

  private void fillForAttempt(Batch batch) {
    int limit = Math.min(batchSize, budget(batch.line));
    for (Lane lane : lines.get(batch.line)) {
      int before = batch.jobs.size();
      for (Job job : lane.jobs) {
        if (job.deferral != null
            || job.suspectLimit != batch.line.suspectLimit
            || batch.jobs.size() >= Math.min(limit, job.limit)) {
          break;
        }
        limit = Math.min(limit, job.limit);
        batch.jobs.add(job);
      }
      if (batch.jobs.size() == before) {
        return;
      }
      batch.lanes.add(lane);
    }
  }

  private static void fillWithDeferrals(Batch batch, Lane lane) {
    batch.lanes.add(lane);
    lane.jobs.stream()
        .takeWhile(job -> job.deferral != null)
        .limit(MOVES_MAX)
        .forEach(batch.jobs::add);
  }

  private Lane first(Line line) {
    return lines.get(line).iterator().next();
  }
}

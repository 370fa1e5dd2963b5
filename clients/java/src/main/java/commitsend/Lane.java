package commitsend;

import java.util.ArrayDeque;

/** The jobs of one key, in order. A lane is either ready, paused or taken by one worker. */
final class Lane {
  final Object key;
  final ArrayDeque<Job> jobs = new ArrayDeque<>(1);

  /** Its jobs come from the queue, all with one fetch. */
  final boolean deferred;

  final long createdNanos;

  /** Its last job was applied or dead-lettered. */
  boolean advanced;

  /** Where it waits for a worker, or null unless it is ready. */
  Lines.Line line;

  Lane(Job first, long nowNanos) {
    key = first.lane;
    deferred = first.deferred();
    createdNanos = nowNanos;
  }

  /** Lets the jobs that no worker has taken follow an earlier one to the queue, without a claim. */
  void moveToQueue() {
    for (Job job : jobs) {
      if (!job.running && !job.hasUnstoredResult()) {
        job.deferral = Deferral.WITHOUT_ERROR;
      }
    }
  }
}

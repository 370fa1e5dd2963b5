package commitsend;

import java.sql.Connection;
import java.sql.SQLException;
import java.util.ArrayList;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Objects;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionException;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.ReentrantLock;

/**
 * Peeks and claims for handlers without a transaction. One worker at a time makes the call, for all
 * that have arrived meanwhile. So they share a commit, and none waits for a group to fill.
 */
final class Completer {
  private static final int GROUP_JOBS_MAX = 1024;

  /** A call that waits for a locked message delays the workers outside its group only this long. */
  private static final long TURN_MILLIS_MAX = 1000;

  private interface Call {
    List<Verdict> run(Connection tx, List<Job> jobs) throws SQLException;
  }

  private record Request(List<Job> jobs, CompletableFuture<List<Verdict>> verdicts) {
    boolean sharesCallWith(Request other) {
      Job own = jobs.get(0);
      Job theirs = other.jobs.get(0);
      return Objects.equals(own.attempts, theirs.attempts) && own.recorded == theirs.recorded;
    }
  }

  private final ConsumerDatabase database;
  private final Grouped peeks;
  private final Grouped claims;

  Completer(ConsumerDatabase database) {
    this.database = database;
    peeks = new Grouped(database.functions::peek);
    claims = new Grouped((tx, jobs) -> database.functions.claim(tx, jobs).verdicts());
  }

  List<Verdict> peek(List<Job> jobs) throws SQLException, InterruptedException {
    return peeks.submit(jobs);
  }

  /** Returns after the commit. */
  List<Verdict> claim(List<Job> jobs) throws SQLException, InterruptedException {
    return claims.submit(jobs);
  }

  List<Verdict> claimAlone(List<Job> jobs) throws SQLException {
    return database.queryWithPermit(tx -> claims.call.run(tx, jobs));
  }

  private final class Grouped {
    private final Call call;
    private final ReentrantLock turn = new ReentrantLock(true);
    private final Set<Request> waiting = new LinkedHashSet<>();

    Grouped(Call call) {
      this.call = call;
    }

    List<Verdict> submit(List<Job> jobs) throws SQLException, InterruptedException {
      var own = new Request(jobs, new CompletableFuture<>());
      synchronized (this) {
        waiting.add(own);
      }
      boolean hasTurn = turn.tryLock(TURN_MILLIS_MAX, TimeUnit.MILLISECONDS);
      try {
        run(takeGroupOf(own));
      } finally {
        if (hasTurn) {
          turn.unlock();
        }
      }
      try {
        return own.verdicts.join();
      } catch (CompletionException e) {
        if (e.getCause() instanceof SQLException cause) {
          throw cause;
        }
        throw e;
      }
    }

    /** Returns nothing if another worker has taken the request. */
    private synchronized List<Request> takeGroupOf(Request own) {
      if (!waiting.remove(own)) {
        return List.of();
      }
      var group = new ArrayList<>(List.of(own));
      int size = own.jobs.size();
      for (var others = waiting.iterator(); others.hasNext() && size < GROUP_JOBS_MAX; ) {
        Request other = others.next();
        if (other.sharesCallWith(own)) {
          others.remove();
          group.add(other);
          size += other.jobs.size();
        }
      }
      return group;
    }

    private void run(List<Request> group) {
      if (group.isEmpty()) {
        return;
      }
      try {
        List<Job> jobs = group.stream().flatMap(request -> request.jobs.stream()).toList();
        List<Verdict> verdicts = database.queryWithPermit(tx -> call.run(tx, jobs));
        int from = 0;
        for (Request request : group) {
          request.verdicts.complete(verdicts.subList(from, from + request.jobs.size()));
          from += request.jobs.size();
        }
      } catch (Throwable e) {
        group.forEach(request -> request.verdicts.completeExceptionally(e));
      }
    }
  }
}

package commitsend;

import commitsend.MySqlEnqueue.Encoded;
import java.sql.SQLException;
import java.time.Duration;
import java.time.Instant;
import java.util.ArrayDeque;
import java.util.Comparator;
import java.util.Deque;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.NavigableMap;
import java.util.Optional;
import java.util.TreeMap;
import java.util.UUID;
import java.util.concurrent.atomic.AtomicBoolean;

/** The tables of a {@link FakeOutbox}. Thread-safe. */
final class MemoryStore implements TestStore {
  private record Waiting(EnqueuedMessage message, Instant fireAt, Instant since, boolean recurs) {}

  private record Window(UUID id, Instant end) {}

  private final NavigableMap<Long, Row> messages = new TreeMap<>();
  private final Map<String, Waiting> timers = new TreeMap<>();
  private final Map<List<String>, Window> windows = new HashMap<>();
  private final Map<List<Object>, Boolean> accepted = new HashMap<>();

  /** What undoes the writes of this thread's {@link #atomically}, the latest first. */
  private final ThreadLocal<Deque<Runnable>> journal = new ThreadLocal<>();

  private long lastSeq;

  /** Timers and windows use the real time plus this. */
  private Duration aged = Duration.ZERO;

  synchronized UUID enqueue(Encoded encoded, JsonSerializer serializer) {
    Instant now = now();
    var message = new EnqueuedMessage(encoded, now, serializer);
    write(messages, ++lastSeq, new Row(lastSeq, now, message));
    return message.id();
  }

  synchronized UUID enqueueOnce(
      Encoded encoded, String key, Duration window, JsonSerializer serializer) {
    List<String> name = List.of(encoded.message().topic, key);
    Instant now = now().plus(aged);
    if (!windows.containsKey(name) || !windows.get(name).end.isAfter(now)) {
      write(windows, name, new Window(enqueue(encoded, serializer), now.plus(window)));
    }
    return windows.get(name).id;
  }

  synchronized UUID setTimer(Timer timer, Encoded encoded, JsonSerializer serializer) {
    Instant now = now().plus(aged);
    Waiting replaced = timers.get(timer.name);
    Instant since = replaced == null || replaced.recurs ? now : replaced.since;
    Instant fireAt =
        timer.at != null ? timer.at.plus(aged) : timer.after != null ? now.plus(timer.after) : now;
    if (timer.maxWait != null && since.plus(timer.maxWait).isBefore(fireAt)) {
      fireAt = since.plus(timer.maxWait);
    }
    var message = new EnqueuedMessage(encoded, now, serializer);
    write(timers, timer.name, new Waiting(message, fireAt, since, timer.cron != null));
    return message.id();
  }

  synchronized boolean cancelTimer(String name) {
    return write(timers, name, null) != null;
  }

  synchronized boolean accept(String consumer, UUID id) {
    return write(accepted, List.of(consumer, id), true) == null;
  }

  @Override
  public Instant now() {
    return Instant.now();
  }

  @Override
  public synchronized long lastSeq() {
    return lastSeq;
  }

  @Override
  public synchronized List<Row> after(long seq) {
    return List.copyOf(messages.tailMap(seq, false).values());
  }

  @Override
  public synchronized Optional<EnqueuedMessage> timer(String name) {
    return Optional.ofNullable(timers.get(name))
        .map(timer -> timer.message.dueAt(timer.fireAt.minus(aged)));
  }

  @Override
  public synchronized List<String> dueTimers() {
    Instant now = now().plus(aged);
    return timers.keySet().stream()
        .filter(name -> !timers.get(name).recurs && !timers.get(name).fireAt.isAfter(now))
        .sorted(Comparator.comparing(name -> timers.get(name).fireAt))
        .toList();
  }

  @Override
  public synchronized boolean fire(String name) {
    Waiting timer = timers.get(name);
    if (timer == null) {
      return false;
    }
    if (!timer.recurs) {
      cancelTimer(name);
    }
    Message fired = timer.message.fired(timer.recurs, now());
    enqueue(new Encoded(fired, timer.message.payload(), fired.headers), timer.message.serializer);
    return true;
  }

  @Override
  public synchronized void age(Duration duration) {
    aged = aged.plus(duration);
  }

  @Override
  public synchronized void reset() {
    List.of(messages, timers, windows, accepted).forEach(Map::clear);
  }

  @Override
  public <E extends Exception> void atomically(Work<E> work) throws SQLException, E {
    Deque<Runnable> outer = journal.get();
    var undo = new ArrayDeque<Runnable>();
    journal.set(undo);
    try {
      work.run();
      if (outer != null) {
        undo.descendingIterator().forEachRemaining(outer::push);
      }
    } catch (Throwable e) {
      undo.forEach(Runnable::run);
      throw e;
    } finally {
      journal.set(outer);
    }
  }

  /** Sets a row, or deletes it for null, until a rollback. Returns the previous row. */
  private <K, V> V write(Map<K, V> table, K key, V row) {
    V previous = set(table, key, row);
    var undone = new AtomicBoolean();
    Runnable undo =
        () -> {
          if (!undone.getAndSet(true)) {
            set(table, key, previous);
          }
        };
    if (journal.get() != null) {
      journal.get().push(undo);
    }
    SpringHooks.INSTANCE.onRollback(undo);
    return previous;
  }

  private synchronized <K, V> V set(Map<K, V> table, K key, V row) {
    return row == null ? table.remove(key) : table.put(key, row);
  }
}

package commitsend;

import commitsend.TestStore.Row;
import java.sql.SQLException;
import java.time.Duration;
import java.time.Instant;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.UUID;
import java.util.concurrent.CancellationException;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.atomic.AtomicBoolean;

/** Does the work of the relay, the broker and the consumers for a {@link TestOutbox}. */
final class Deliveries {
  private static final int LIMIT = 10_000;

  final List<Subscriber> subscribers = new CopyOnWriteArrayList<>();
  private final TestStore store;
  private final TestDatabase database;

  /** For each seq, the value of {@link #advanced} when the message was first read. */
  private final Map<Long, Duration> offsets = new HashMap<>();

  private Duration advanced = Duration.ZERO;
  private long mark;

  Deliveries(TestStore store, TestDatabase database) {
    this.store = store;
    this.database = database;
  }

  /** Forgets the past, and sees what is enqueued from now on. */
  void restart() throws SQLException {
    mark = store.lastSeq();
    advanced = Duration.ZERO;
    offsets.clear();
    for (Subscriber subscriber : subscribers) {
      subscriber.delivered.clear();
      subscriber.failures.clear();
    }
  }

  /** Reads all messages again, because a transaction may have committed late or rolled back. */
  List<Row> read() throws SQLException {
    return readAfter(mark);
  }

  void advance(Duration duration) throws SQLException {
    read();
    store.age(duration);
    advanced = advanced.plus(duration);
  }

  int drain(boolean twice) throws Exception {
    int count = 0;
    for (long seq = mark; ; ) {
      for (String timer : store.dueTimers()) {
        store.fire(timer);
      }
      List<Row> rows = readAfter(seq);
      if (rows.isEmpty()) {
        return count;
      }
      seq = rows.get(rows.size() - 1).seq();
      Instant now = store.now().plus(advanced);
      List<Row> due = rows.stream().filter(row -> isDue(row, now)).toList();
      for (int i = 0; i < due.size(); i++) {
        for (Subscriber subscriber : subscribers) {
          if (subscriber.awaits(due.get(i).message()) && !isReplaced(subscriber)) {
            if (count >= LIMIT) {
              throw new IllegalStateException(
                  "drain stopped after 10,000 deliveries, because handlers keep enqueueing. Hint:"
                      + " find the handler that enqueues a message which reaches it again");
            }
            count += deliver(subscriber, due.subList(i, due.size()), twice);
          }
        }
      }
    }
  }

  /** A consumer without a broker gets every topic, unless the test has named its topics. */
  private boolean isReplaced(Subscriber subscriber) {
    return subscriber.topics == null
        && subscribers.stream().anyMatch(s -> s != subscriber && s.consumer == subscriber.consumer);
  }

  private List<Row> readAfter(long seq) throws SQLException {
    List<Row> rows = store.after(seq);
    rows.forEach(row -> offsets.putIfAbsent(row.seq(), advanced));
    return rows;
  }

  private boolean isDue(Row row, Instant now) {
    Instant time = now.minus(offsets.get(row.seq()));
    EnqueuedMessage message = row.message();
    return (message.deliverAfter() == null || !message.deliverAfter().isAfter(time))
        && (message.expiresAt() == null || message.expiresAt().isAfter(time));
  }

  /** Delivers the subscriber's next message or batch, and returns its size. */
  private int deliver(Subscriber subscriber, List<Row> due, boolean twice) throws Exception {
    var batch = new LinkedHashMap<UUID, ReceivedMessage>();
    for (int i = 0; i < due.size() && batch.size() < subscriber.batchSize; i++) {
      if (subscriber.awaits(due.get(i).message())) {
        batch.putIfAbsent(due.get(i).message().id(), subscriber.receive(due.get(i)));
      }
    }
    TransactionRunner own =
        subscriber.consumer == null ? null : subscriber.consumer.settings.inbox().transactions;
    HandlerCall.Closer commit =
        work -> {
          database.handle(store, own, work, false);
          subscriber.delivered.addAll(batch.keySet());
        };
    try {
      if (twice) {
        runUntilCrash(subscriber, own, new ArrayList<>(batch.values()));
      }
      new HandlerCall(commit).run(subscriber.handler, new ArrayList<>(batch.values()));
    } catch (Throwable e) {
      if (!Errors.isPostponement(Errors.decision(e))) {
        batch.keySet().forEach(id -> subscriber.failures.merge(id, 1, Integer::sum));
      }
      throw e;
    }
    subscriber.delivered.addAll(batch.keySet());
    return batch.size();
  }

  /** Runs a handler as if its process ended just before the commit. */
  private void runUntilCrash(
      Subscriber subscriber, TransactionRunner own, List<ReceivedMessage> messages)
      throws Exception {
    var crashed = new AtomicBoolean();
    HandlerCall.Closer crash =
        work -> {
          database.handle(store, own, work, true);
          crashed.set(true);
          throw new CancellationException("drainTwice rolled the closing transaction back");
        };
    try {
      new HandlerCall(crash).run(subscriber.handler, messages);
    } catch (Exception e) {
      if (!crashed.get()) {
        throw e;
      }
    }
  }
}

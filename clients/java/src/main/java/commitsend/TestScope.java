package commitsend;

import java.sql.SQLException;
import java.util.List;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.function.Supplier;
import javax.sql.DataSource;

/**
 * Lets a test framework share one {@link TestOutbox} among many tests. While a scope is on,
 * consumers subscribe to its helper instead of starting. Tests themselves do not need this class.
 */
public final class TestScope {
  private record Active(TestOutbox outbox, Thread owner) {}

  private static final List<Active> ACTIVE = new CopyOnWriteArrayList<>();

  private final TestOutbox outbox;
  private final Supplier<TransactionRunner> transactions;

  private TestScope(TestOutbox outbox, Supplier<TransactionRunner> transactions) {
    this.outbox = outbox;
    this.transactions = transactions;
    outbox.database.use(transactions);
  }

  /** Creates a scope with a {@link FakeOutbox}. The supplier may return null. */
  public static TestScope fake(Supplier<TransactionRunner> transactions) {
    return new TestScope(new FakeOutbox(), transactions);
  }

  /** Creates a scope on a real database. The suppliers are not called before the first test. */
  public static TestScope real(Supplier<Outbox> outbox, Supplier<TransactionRunner> transactions) {
    var database = new TestDatabase();
    return new TestScope(
        new TestOutbox(new DatabaseStore(outbox, database), database), transactions);
  }

  /** Returns a data source for a fake without a database. It rejects every statement. */
  public static DataSource noDatabase() {
    return NoDatabase.SOURCE;
  }

  /** Returns the scope's helper. */
  public TestOutbox outbox() {
    return outbox;
  }

  /** Turns the scope on, ahead of all others. */
  public void on() {
    activate(outbox);
  }

  /** Turns the scope off. */
  public void off() {
    deactivate(outbox);
  }

  /** Forgets the previous test's messages and subscribers. Running consumers stay subscribed. */
  public void beforeTest() throws SQLException {
    outbox.database.use(transactions);
    outbox.deliveries.subscribers.removeIf(each -> each.endsWithTest || each.consumer.stop.isSet());
    if (outbox instanceof FakeOutbox) {
      outbox.store.reset();
    }
    outbox.deliveries.restart();
  }

  static void activate(TestOutbox outbox) {
    var active = new Active(outbox, Thread.currentThread());
    ACTIVE.add(0, active);
    ACTIVE.removeIf(each -> each.outbox == outbox && each != active);
  }

  static void deactivate(TestOutbox outbox) {
    ACTIVE.removeIf(each -> each.outbox == outbox);
  }

  /** Returns the latest helper of this thread, or else of any thread, or else null. */
  static TestOutbox current() {
    TestOutbox latest = null;
    for (Active each : ACTIVE) {
      if (each.owner == Thread.currentThread()) {
        return each.outbox;
      }
      latest = latest == null ? each.outbox : latest;
    }
    return latest;
  }

  /** Returns the store of the fake that is on, or null. */
  static MemoryStore fakeStore() {
    return current() instanceof FakeOutbox fake ? (MemoryStore) fake.store : null;
  }
}

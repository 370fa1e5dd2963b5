package commitsend.spring;

import commitsend.Erased;
import commitsend.Message;
import commitsend.NoTransactionException;
import commitsend.Outbox;
import commitsend.Subjects;
import commitsend.Timer;
import java.time.Duration;
import java.util.List;
import java.util.Objects;
import java.util.UUID;
import javax.sql.DataSource;
import org.springframework.jdbc.core.ConnectionCallback;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.transaction.support.TransactionSynchronizationManager;

/**
 * Enqueues messages in the current Spring transaction, and reports database errors as {@code
 * DataAccessException}. Immutable and thread-safe. Not final, so that tests can mock it.
 */
public class SpringOutbox {
  private final DataSource dataSource;
  private final JdbcTemplate jdbc;
  private final BoundTransaction transaction;
  private final Outbox outbox;
  private final boolean transactionRequired;

  /** {@code dataSource} must be the one that the transaction manager uses. */
  public SpringOutbox(DataSource dataSource, Outbox outbox) {
    this(dataSource, outbox, true);
  }

  private SpringOutbox(DataSource dataSource, Outbox outbox, boolean transactionRequired) {
    this.dataSource = SpringTransactions.target(dataSource);
    this.jdbc = new JdbcTemplate(this.dataSource);
    this.transaction = new BoundTransaction(this.dataSource);
    this.outbox = Objects.requireNonNull(outbox, "outbox");
    this.transactionRequired = transactionRequired;
  }

  /** Returns a copy that also enqueues without a transaction on its data source. */
  public SpringOutbox withoutTransactionCheck() {
    return new SpringOutbox(dataSource, outbox.withoutTransactionCheck(), false);
  }

  /** Returns a copy that locks no JPA entity's row. See {@link Outbox#withoutRowLocks}. */
  public SpringOutbox withoutRowLocks() {
    return new SpringOutbox(dataSource, outbox.withoutRowLocks(), transactionRequired);
  }

  /** Returns a copy that locks changed JPA entities' rows. See {@link Outbox#withRowLocks}. */
  public SpringOutbox withRowLocks() {
    return new SpringOutbox(dataSource, outbox.withRowLocks(), transactionRequired);
  }

  /** Enqueues {@code Message.of(topic, payload)} and returns its id. */
  public UUID enqueue(String topic, Object payload) {
    return enqueue(Message.of(topic, payload));
  }

  /**
   * Enqueues a message and returns its id.
   *
   * @throws NoTransactionException if the data source has no current transaction, or that has
   *     finished
   */
  public UUID enqueue(Message message) {
    return execute("enqueue", tx -> outbox.enqueue(tx, message));
  }

  /** Enqueues all messages or none in one statement, and returns their ids in the same order. */
  public List<UUID> enqueueMany(List<Message> messages) {
    return execute("enqueue", tx -> outbox.enqueueMany(tx, messages));
  }

  /** Enqueues a message unless its dedup key is taken. See {@link Outbox#enqueueOnce}. */
  public UUID enqueueOnce(Message message, String dedupKey, Duration dedupWindow) {
    return execute("enqueue", tx -> outbox.enqueueOnce(tx, message, dedupKey, dedupWindow));
  }

  /** Sets or replaces a timer, and returns its message's id. */
  public UUID setTimer(Timer timer) {
    return execute("set a timer", tx -> outbox.setTimer(tx, timer));
  }

  /** Cancels a timer, and returns whether that was in time. See {@link Outbox#cancelTimer}. */
  public boolean cancelTimer(String name) {
    return execute("cancel a timer", tx -> outbox.cancelTimer(tx, name));
  }

  /** Erases the subjects' data. The role needs {@code outbox_operator}. */
  public Erased erase(Subjects subjects) {
    return execute("erase", tx -> outbox.erase(tx, subjects));
  }

  /** A dry run of {@link #erase}: returns the counts and changes nothing. */
  public Erased previewErase(Subjects subjects) {
    return execute("erase", tx -> outbox.previewErase(tx, subjects));
  }

  private <T> T execute(String action, ConnectionCallback<T> callback) {
    if (transactionRequired) {
      if (!TransactionSynchronizationManager.isActualTransactionActive()
          || !transaction.isBound()) {
        throw new NoTransactionException(
            "cannot "
                + action
                + " outside a transaction: Spring has no active transaction on this"
                + " DataSource. Hint: call from a @Transactional method of another bean, or use"
                + " SpringOutbox.withoutTransactionCheck()");
      }
      transaction.requireUnfinished();
    }
    return jdbc.execute(callback);
  }
}

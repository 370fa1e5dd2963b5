package commitsend;

import java.sql.SQLException;
import java.time.Duration;
import java.time.Instant;
import java.util.List;
import java.util.Optional;

/** Where a {@link TestOutbox} finds messages and timers: a database, or memory. */
interface TestStore {
  /** The header of a recurring timer's message. */
  String OCCURRENCE = "outbox-occurrence";

  /** A message with its position in the store and its enqueue time. */
  record Row(long seq, Instant time, EnqueuedMessage message) {}

  interface Work<E extends Exception> {
    void run() throws SQLException, E;
  }

  Instant now() throws SQLException;

  long lastSeq() throws SQLException;

  List<Row> after(long seq) throws SQLException;

  Optional<EnqueuedMessage> timer(String name) throws SQLException;

  /** Returns the names of the due one-shot timers, the earliest first. */
  List<String> dueTimers() throws SQLException;

  /** Returns false if no timer has this name. */
  boolean fire(String name) throws SQLException;

  /** Makes timers and dedup windows older. */
  void age(Duration duration) throws SQLException;

  void reset() throws SQLException;

  /** Runs work that rolls the database back if it throws, and makes the store follow. */
  <E extends Exception> void atomically(Work<E> work) throws SQLException, E;
}

package commitsend;

import java.nio.charset.StandardCharsets;
import java.sql.Connection;
import java.sql.ResultSet;
import java.sql.SQLException;
import java.time.Duration;
import java.time.Instant;
import java.time.temporal.ChronoUnit;
import java.util.ArrayList;
import java.util.HexFormat;
import java.util.List;
import java.util.Optional;
import java.util.function.Supplier;

/** The outbox's tables as a test sees them. The role must own the schema. */
record DatabaseStore(Supplier<Outbox> outbox, TestDatabase database) implements TestStore {
  private static final List<String> RESET =
      List.of(
          "message",
          "timer",
          "dedup",
          "prepared",
          "inbox",
          "inbox_dead",
          "inbox_deferred",
          "inbox_final",
          "inbox_started");
  private static final Schema.Reader<Void> NOTHING = rows -> null;

  @Override
  public Instant now() throws SQLException {
    String postgres = "select " + micros(false, "clock_timestamp()");
    return database.query(
        tx -> time(query(tx, MySql.is(tx) ? MySqlEnqueue.CLOCK : postgres, DatabaseStore::number)));
  }

  @Override
  public long lastSeq() throws SQLException {
    if (!database.isInTransaction() && hasDestination()) {
      new Log()
          .write(
              System.Logger.Level.WARNING,
              "this test has no open transaction and its store has a destination, so a relay will"
                  + " deliver the test's messages. Hint: roll the test back, as @Transactional"
                  + " does, or use a database for tests alone",
              null);
    }
    return database.query(tx -> OutboxRecorder.start(outbox.get(), tx).mark);
  }

  @Override
  public List<Row> after(long seq) throws SQLException {
    return database.query(tx -> {
      boolean mysql = MySql.is(tx);
      String sql =
          "select %1$s as seq, %2$s as created, %3$s from {schema}.message where %1$s > ? order by %1$s"
              .formatted(
                  mysql ? "n" : "seq",
                  micros(mysql, "created_at"),
                  mysql ? OutboxRecorder.MYSQL_COLUMNS : OutboxRecorder.COLUMNS);
      JsonSerializer json = outbox.get().serializer;
      Schema.Reader<Row> row =
          each ->
              new Row(
                  each.getLong("seq"),
                  time(each.getLong("created")),
                  new EnqueuedMessage(each, mysql, json));
      return query(tx, sql, all(row), seq);
    });
  }

  @Override
  public Optional<EnqueuedMessage> timer(String name) throws SQLException {
    return database.query(tx -> new OutboxRecorder(outbox.get(), tx, 0).pendingTimer(name));
  }

  @Override
  public List<String> dueTimers() throws SQLException {
    return database.query(tx -> {
      String sql =
          "select %s from {schema}.timer where cron is null and fire_at <= %s order by fire_at,"
              + " name";
      return query(
          tx,
          MySql.is(tx)
              ? sql.formatted("name", "utc_timestamp(6)")
              : sql.formatted("convert_to(name, 'UTF8')", "clock_timestamp()"),
          all(row -> Envelope.text(row.getBytes(1))));
    });
  }

  @Override
  public boolean fire(String name) throws SQLException {
    Instant now = now();
    return database.query(tx -> {
      EnqueuedMessage timer =
          new OutboxRecorder(outbox.get(), tx, 0).pendingTimer(name).orElse(null);
      if (timer == null) {
        return false;
      }
      String named =
          MySql.is(tx)
              ? " from {schema}.timer where name = unhex(?)"
              : " from {schema}.timer where name = convert_from(decode(?, 'hex'), 'UTF8')";
      String hex = HexFormat.of().formatHex(name.getBytes(StandardCharsets.UTF_8));
      boolean recurs = query(tx, "select count(cron)" + named, DatabaseStore::number, hex) > 0;
      if (!recurs) {
        query(tx, "delete" + named, NOTHING, hex);
      }
      outbox.get().enqueue(tx, timer.fired(recurs, now));
      return true;
    });
  }

  @Override
  public void age(Duration duration) throws SQLException {
    long micros = duration.dividedBy(ChronoUnit.MICROS.getDuration());
    database.query(tx -> {
      boolean mysql = MySql.is(tx);
      String earlier =
          mysql
              ? "%1$s = %1$s - interval %2$s microsecond"
              : "%1$s = %1$s - interval '%2$s microseconds'";
      String timers =
          earlier.formatted("fire_at", micros) + ", " + earlier.formatted("since", micros);
      query(tx, "update {schema}.timer set " + timers, NOTHING);
      String windows = earlier.formatted(mysql ? "window_end" : "until", micros);
      return query(tx, "update {schema}.dedup set " + windows, NOTHING);
    });
  }

  @Override
  public void reset() throws SQLException {
    if (hasDestination()) {
      throw new IllegalStateException(
          "reset rejects a store that has destinations, because it would delete unsent messages."
              + " Hint: use a database for tests alone");
    }
    database.query(tx -> {
      for (String table : RESET) {
        query(tx, "delete from {schema}." + table, NOTHING);
      }
      return null;
    });
  }

  @Override
  public <E extends Exception> void atomically(Work<E> work) throws SQLException, E {
    work.run();
  }

  private boolean hasDestination() throws SQLException {
    return database.query(tx -> query(tx, "select 1 from {schema}.destination", ResultSet::next));
  }

  private <T> T query(Connection tx, String sql, Schema.Reader<T> reader, Object... values)
      throws SQLException {
    return MySql.is(tx)
        ? MySql.query(tx, sql.replace("{schema}.", "outbox_"), Schema.OWNER, reader, values)
        : outbox.get().schema.query(tx, sql, Schema.OWNER, reader, values);
  }

  private static String micros(boolean mysql, String time) {
    return mysql
        ? "timestampdiff(microsecond, '1970-01-01', " + time + ")"
        : "(extract(epoch from " + time + ") * 1000000)::bigint";
  }

  private static Instant time(long micros) {
    return Instant.EPOCH.plus(micros, ChronoUnit.MICROS);
  }

  private static long number(ResultSet row) throws SQLException {
    row.next();
    return row.getLong(1);
  }

  private static <T> Schema.Reader<List<T>> all(Schema.Reader<T> reader) {
    return rows -> {
      var all = new ArrayList<T>();
      while (rows.next()) {
        all.add(reader.read(rows));
      }
      return all;
    };
  }
}

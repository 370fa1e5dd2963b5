package commitsend;

import commitsend.MySqlEnqueue.Encoded;
import java.math.BigDecimal;
import java.math.RoundingMode;
import java.nio.charset.StandardCharsets;
import java.sql.Connection;
import java.sql.SQLException;
import java.time.Duration;
import java.util.Arrays;
import java.util.Objects;
import java.util.UUID;
import java.util.stream.Stream;

/** The statements for timers, enqueue once and erasure, on PostgreSQL and on MySQL. */
record Calls(Schema schema, Connection tx) {
  private static final String WRITER = "outbox_writer";
  private static final String OPERATOR = "outbox_operator";
  private static final String SET_TIMER =
      """
      set_timer_bytes(?::text, ?::text, ?::bytea, ?::text, ?::text::timestamptz, ?::text::interval,
        ?::text, ?::text, ?::text::interval, ?::text, ?::text::jsonb, ?::text::uuid)\
      """;
  private static final String ENQUEUE_ONCE =
      "enqueue_once_bytes(?::text, ?::text::interval, " + Outbox.MESSAGE_PARAMETERS + ")";

  UUID setTimer(Timer timer, Encoded encoded) throws SQLException {
    Message message = timer.message;
    boolean mysql = MySql.is(tx);
    Object[] values = {
      timer.name,
      message.topic,
      encoded.payload(),
      message.contentType,
      Objects.toString(timer.at, null),
      mysql ? seconds(timer.after) : Objects.toString(timer.after, null),
      timer.cron,
      timer.timeZone,
      mysql ? seconds(timer.maxWait) : Objects.toString(timer.maxWait, null),
      message.key,
      mysql ? encoded.headersOrNull() : Json.write(encoded.headers()),
      mysql ? MySqlEnqueue.id(message) : Objects.toString(message.id, null)
    };
    return UUID.fromString(
        mysql ? procedure("set_timer", WRITER, values) : function(SET_TIMER, WRITER, values));
  }

  boolean cancelTimer(String name) throws SQLException {
    return MySql.is(tx)
        ? MySql.call(tx, "cancel_timer", name) == 1
        : schema.call(tx, "cancel_timer(?::text)", row -> row.getBoolean(1), name);
  }

  UUID enqueueOnce(Encoded encoded, String key, Duration window) throws SQLException {
    if (MySql.is(tx)) {
      Object[] message = MySqlEnqueue.arguments(tx, encoded, MySqlEnqueue.id(encoded.message()));
      return UUID.fromString(
          procedure("enqueue_once", WRITER, before(message, key, seconds(window))));
    }
    Object[] values = before(Outbox.values(encoded), key, window.toString());
    return UUID.fromString(function(ENQUEUE_ONCE, WRITER, values));
  }

  Erased erase(Subjects subjects, boolean dryRun) throws SQLException {
    if (TestScope.fakeStore() != null) {
      throw new UnsupportedOperationException(
          "the fake outbox cannot erase. Hint: test erasure on PostgreSQL or MySQL");
    }
    Object[] values = {subjects.toJson(), dryRun};
    return Erased.parse(
        MySql.is(tx)
            ? procedure("erase", OPERATOR, values)
            : function("erase(?::text::jsonb, ?::boolean)", OPERATOR, values));
  }

  private String function(String call, String role, Object[] values) throws SQLException {
    Schema.Reader<String> text = rows -> rows.next() ? rows.getString(1) : null;
    return schema.query(tx, "select {schema}." + call + "::text", role, text, values);
  }

  private String procedure(String name, String role, Object[] values) throws SQLException {
    Schema.Reader<String> text =
        rows -> rows.next() ? new String(rows.getBytes(1), StandardCharsets.UTF_8) : null;
    return MySql.read(tx, name, role, text, values);
  }

  private static Object[] before(Object[] rest, Object... first) {
    return Stream.concat(Arrays.stream(first), Arrays.stream(rest)).toArray();
  }

  private static BigDecimal seconds(Duration duration) {
    return duration == null
        ? null
        : BigDecimal.valueOf(duration.getSeconds())
            .add(BigDecimal.valueOf(duration.getNano(), 9))
            .setScale(6, RoundingMode.HALF_UP);
  }
}

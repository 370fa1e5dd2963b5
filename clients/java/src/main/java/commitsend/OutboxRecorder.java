package commitsend;

import java.nio.charset.StandardCharsets;
import java.sql.Connection;
import java.sql.ResultSet;
import java.sql.SQLException;
import java.util.ArrayList;
import java.util.HexFormat;
import java.util.List;
import java.util.Optional;

/**
 * A test helper that returns what was enqueued since it was started. The connection's role must own
 * the schema or be a member of {@code outbox_reader}.
 */
public final class OutboxRecorder {
  private static final String ROLE = "outbox_reader";
  static final String COLUMNS =
      """
      id, topic, key, payload, content_type, deliver_after, expires_at,
        array(select array[h.key, h.value] from jsonb_each_text(headers) h) as headers
      """;
  private static final String MESSAGES =
      "select " + COLUMNS + "from {schema}.message where seq > ?::bigint order by seq";
  private static final String TIMER =
      "select "
          + COLUMNS
          + "from (select *, fire_at as deliver_after, null::timestamptz as expires_at"
          + " from {schema}.timer where name = ?::text) timer";

  static final String MYSQL_COLUMNS =
      """
      hex(id) as id, topic, message_key, payload, content_type, headers,
        concat(replace(deliver_after, ' ', 'T'), 'Z') as deliver_after,
        concat(replace(expires_at, ' ', 'T'), 'Z') as expires_at
      """;
  private static final String MYSQL_MESSAGES =
      "select " + MYSQL_COLUMNS + "from outbox_message where n > ? order by n";
  private static final String MYSQL_TIMER =
      "select "
          + MYSQL_COLUMNS
          + "from (select t.*, fire_at as deliver_after, null as expires_at"
          + " from outbox_timer t where name = unhex(?)) timer";

  private final Outbox outbox;
  private final Connection connection;
  final long mark;

  OutboxRecorder(Outbox outbox, Connection connection, long mark) {
    this.outbox = outbox;
    this.connection = connection;
    this.mark = mark;
  }

  /** Starts recording. The recorder reads through {@code connection} and does not close it. */
  public static OutboxRecorder start(Outbox outbox, Connection connection) throws SQLException {
    JpaHooks.INSTANCE.prepareWrite(connection, RowLocks.NEVER);
    String sql = "select seq from {schema}.message order by seq desc limit 1";
    Schema.Reader<Long> last = row -> row.next() ? row.getLong(1) : 0L;
    long mark =
        MySql.is(connection)
            ? MySql.query(connection, "select max(n) from outbox_message", ROLE, last)
            : outbox.schema.query(connection, sql, ROLE, last);
    return new OutboxRecorder(outbox, connection, mark);
  }

  /** Returns the new messages in order: committed ones, and those of the connection's own work. */
  public List<EnqueuedMessage> messages() throws SQLException {
    JpaHooks.INSTANCE.prepareWrite(connection, RowLocks.NEVER);
    return MySql.is(connection)
        ? MySql.query(connection, MYSQL_MESSAGES, ROLE, this::read, mark)
        : outbox.schema.query(connection, MESSAGES, ROLE, this::read, mark);
  }

  /**
   * Returns the message of a waiting timer, whenever that was set. Its {@code deliverAfter} is when
   * the timer is due.
   */
  public Optional<EnqueuedMessage> pendingTimer(String name) throws SQLException {
    byte[] bytes = Checks.text("name", name).getBytes(StandardCharsets.UTF_8);
    List<EnqueuedMessage> found =
        MySql.is(connection)
            ? MySql.query(
                connection, MYSQL_TIMER, ROLE, this::read, HexFormat.of().formatHex(bytes))
            : outbox.schema.query(connection, TIMER, ROLE, this::read, name);
    return found.stream().findFirst();
  }

  private List<EnqueuedMessage> read(ResultSet rows) throws SQLException {
    var messages = new ArrayList<EnqueuedMessage>();
    while (rows.next()) {
      messages.add(new EnqueuedMessage(rows, MySql.is(connection), outbox.serializer));
    }
    return List.copyOf(messages);
  }
}

package commitsend;

import commitsend.MySqlEnqueue.Encoded;
import java.sql.Connection;
import java.sql.SQLException;
import java.util.List;
import java.util.UUID;

/** The calls that take several messages on PostgreSQL, as one array for each field. */
final class PostgresBatch {
  private static final String TIMES =
      """
      array(select coalesce(t::timestamptz, clock_timestamp() + d::interval)
        from unnest(?::text[], ?::text[]) with ordinality times(t, d, n) order by n),\
      """;
  private static final String ARRAYS =
      "?::text[], ?::bytea[], ?::text[], ?::text[], ?::text[]::jsonb[],"
          + TIMES
          + TIMES
          + "?::text[]::uuid[]";
  private static final String ENQUEUE = "enqueue_many_bytes(" + ARRAYS + ")";
  private static final String CHECK =
      "select bool_and({schema}.check_outgoing(t, k, p, c, h, d, e)) from unnest("
          + ARRAYS
          + ") m(t, p, c, k, h, d, e, id)";

  private PostgresBatch() {}

  static List<UUID> enqueue(Connection tx, Schema schema, List<Encoded> batch) throws SQLException {
    return schema.call(
        tx, ENQUEUE, row -> List.of((UUID[]) row.getArray(1).getArray()), arrays(tx, batch));
  }

  /** Throws what {@link #enqueue} would throw for an invalid message, and writes nothing. */
  static void check(Connection tx, Schema schema, List<Encoded> batch) throws SQLException {
    schema.query(tx, CHECK, "outbox_writer", rows -> null, arrays(tx, batch));
  }

  private static Object[] arrays(Connection tx, List<Encoded> batch) throws SQLException {
    List<Object[]> rows = batch.stream().map(Outbox::values).toList();
    Object[] arrays = new Object[rows.get(0).length];
    for (int i = 0; i < arrays.length; i++) {
      int column = i;
      var values = rows.stream().map(row -> row[column]);
      arrays[i] =
          rows.get(0)[i] instanceof byte[]
              ? tx.createArrayOf("bytea", values.toArray(byte[][]::new))
              : tx.createArrayOf("text", values.toArray(String[]::new));
    }
    return arrays;
  }
}

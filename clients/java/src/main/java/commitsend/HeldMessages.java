package commitsend;

import commitsend.MySqlEnqueue.Encoded;
import java.sql.Connection;
import java.sql.SQLException;
import java.util.ArrayList;
import java.util.List;
import java.util.UUID;

/**
 * Checked messages that a transaction on PostgreSQL writes later.
 *
 * <p>No API reports a rollback to a savepoint, which must also discard these messages. So the
 * number of held and of written messages is kept in a setting of the transaction, which rolls back
 * with it.
 */
final class HeldMessages {
  private static final String READ =
      "select pg_catalog.current_setting('commitsend.held', true),"
          + " pg_catalog.pg_current_xact_id()::text";
  private static final String WRITE = "select pg_catalog.set_config('commitsend.held', ?, true)";
  private static final String STATUS = "select pg_catalog.pg_xact_status(?::text::xid8)";

  private static final long BYTES_MAX = 64L << 20;
  private static final long STATEMENT_BYTES_MAX = 4L << 20;

  /** About the memory of a message without its payload. */
  private static final int OVERHEAD_BYTES = 1000;

  private record Held(Schema schema, Encoded message) {
    long bytes() {
      return message.payload().length + OVERHEAD_BYTES;
    }
  }

  /** Written messages stay, because a rollback to a savepoint can make them pending again. */
  private final List<Held> messages = new ArrayList<>();

  private int written;
  private long bytes;
  private String transactionId;

  /** Returns whether a message was ever held. The transaction's later messages must follow it. */
  boolean isUsed() {
    return transactionId != null;
  }

  boolean isFull() {
    return bytes > BYTES_MAX;
  }

  /** Returns the ids that the messages will have. */
  List<UUID> add(Connection tx, Schema schema, List<Encoded> batch) throws SQLException {
    PostgresBatch.check(tx, schema, batch);
    load(tx);
    var ids = new ArrayList<UUID>(batch.size());
    for (Encoded each : batch) {
      Message frozen = each.message().frozen(each.payload());
      var held = new Held(schema, new Encoded(frozen, (byte[]) frozen.payload, each.headers()));
      messages.add(held);
      bytes += held.bytes();
      ids.add(frozen.id);
    }
    save(tx);
    return List.copyOf(ids);
  }

  /** Writes the pending messages in order. */
  void write(Connection tx) throws SQLException {
    if (!isUsed()) {
      return;
    }
    load(tx);
    if (written == messages.size()) {
      return;
    }
    for (int next = written; next < messages.size(); ) {
      Schema schema = messages.get(next).schema;
      var batch = new ArrayList<Encoded>();
      for (long size = 0;
          next < messages.size()
              && size < STATEMENT_BYTES_MAX
              && messages.get(next).schema.name.equals(schema.name);
          next++) {
        batch.add(messages.get(next).message);
        size += messages.get(next).bytes();
      }
      PostgresBatch.enqueue(tx, schema, batch);
    }
    written = messages.size();
    save(tx);
  }

  private void load(Connection tx) throws SQLException {
    String[] row = query(tx, READ);
    String earlier = transactionId;
    transactionId = row[1];
    if (earlier != null
        && !earlier.equals(transactionId)
        && "committed".equals(query(tx, STATUS, earlier)[0])) {
      // The application has committed behind Spring's back, which ended the setting.
      save(tx);
      return;
    }
    String[] counts = (row[0] == null || row[0].isEmpty() ? "0 0" : row[0]).split(" ");
    messages.subList(Integer.parseInt(counts[0]), messages.size()).clear();
    written = Integer.parseInt(counts[1]);
  }

  private void save(Connection tx) throws SQLException {
    query(tx, WRITE, messages.size() + " " + written);
  }

  private static String[] query(Connection tx, String sql, Object... values) throws SQLException {
    Schema.Reader<String[]> columns =
        row -> {
          row.next();
          var texts = new String[row.getMetaData().getColumnCount()];
          for (int i = 0; i < texts.length; i++) {
            texts[i] = row.getString(i + 1);
          }
          return texts;
        };
    return Schema.DEFAULT.query(tx, sql, "outbox_writer", columns, values);
  }
}

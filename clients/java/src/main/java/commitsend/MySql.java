package commitsend;

import java.nio.charset.StandardCharsets;
import java.sql.Connection;
import java.sql.PreparedStatement;
import java.sql.ResultSet;
import java.sql.SQLException;
import java.sql.Statement;
import java.util.Base64;
import java.util.Set;
import java.util.StringJoiner;
import java.util.UUID;

/** Calls the outbox's procedures on MySQL and MariaDB, and classifies those servers' errors. */
final class MySql {
  /** A procedure or a savepoint does not exist. */
  private static final int DOES_NOT_EXIST = 1305;

  private static final Set<Integer> MISSING = Set.of(1046, 1146, DOES_NOT_EXIST);
  private static final Set<Integer> DENIED = Set.of(1044, 1142, 1143, 1370);
  private static final Set<Integer> CONFLICT = Set.of(1020, 1205, 1213, 3101);
  private static final Set<Integer> READ_ONLY = Set.of(1290, 1792, 1836);

  /** A full disk, too many connections, a shutdown, a failed commit or a killed connection. */
  private static final Set<Integer> UNAVAILABLE =
      Set.of(1021, 1114, 1040, 1203, 1226, 1053, 1180, 1317, 1927, 3100, 4031);

  private MySql() {}

  /** Needs no round trip to the server. */
  static boolean is(Connection connection) throws SQLException {
    String product = connection.getMetaData().getDatabaseProductName();
    return "MySQL".equals(product) || "MariaDB".equals(product);
  }

  /**
   * Calls a procedure, and returns its result or 0. Text and bytes travel as base64, which no
   * character set changes.
   */
  static long call(Connection tx, String procedure, Object... arguments) throws SQLException {
    var sql = new StringJoiner(", ", "call outbox_" + procedure + "(", ")");
    Object[] values = arguments.clone();
    for (int i = 0; i < values.length; i++) {
      boolean plain = values[i] == null || values[i] instanceof Number;
      sql.add(plain ? "?" : "from_base64(?)");
      values[i] = plain ? values[i] : Base64.getEncoder().encodeToString(bytes(values[i]));
    }
    Schema.Reader<Long> first = rows -> rows != null && rows.next() ? rows.getLong(1) : 0L;
    return query(tx, sql.toString(), "outbox_writer", first, values);
  }

  /** Runs a statement. The reader gets null if it has no result. */
  static <T> T query(
      Connection tx, String sql, String role, Schema.Reader<T> reader, Object... values)
      throws SQLException {
    try (PreparedStatement statement = tx.prepareStatement(sql)) {
      for (int i = 0; i < values.length; i++) {
        statement.setObject(i + 1, values[i]);
      }
      try (ResultSet rows = statement.execute() ? statement.getResultSet() : null) {
        return reader.read(rows);
      }
    } catch (SQLException e) {
      if (!isSetupError(e)) {
        throw e;
      }
      String hint =
          has(e, DENIED)
              ? "grant the role DATABASE_" + role + " to this login as a default role"
              : "connect to the outbox's database, or run `outbox init` on it";
      throw new SQLException(
          e.getMessage() + "\nHint: " + hint, e.getSQLState(), e.getErrorCode(), e);
    }
  }

  /**
   * Runs {@code work}, and fails unless the transaction outlasts it. A deadlock rolls the
   * transaction back, and the next statement silently begins another one. Only the loss of a
   * savepoint shows that.
   */
  static <E extends Exception> void inSameTransaction(Connection tx, TransactionalWork<E> work)
      throws SQLException, E {
    String savepoint = "savepoint commitsend_" + UUID.randomUUID().toString().replace("-", "");
    execute(tx, savepoint);
    work.run(tx);
    try {
      execute(tx, "release " + savepoint);
    } catch (SQLException e) {
      if (e.getErrorCode() != DOES_NOT_EXIST) {
        throw e;
      }
      throw new SQLException(
          "the handler returned, but its transaction had ended. Hint: let a deadlock error"
              + " propagate, and do not commit, roll back or run DDL",
          Inbox.ABORTED);
    }
  }

  /** Returns whether a new transaction may not get this error. */
  static boolean isOutage(Throwable error) {
    return has(error, CONFLICT) || has(error, UNAVAILABLE) || isReadOnly(error);
  }

  static boolean isReadOnly(Throwable error) {
    return has(error, READ_ONLY);
  }

  static boolean isSetupError(Throwable error) {
    return has(error, MISSING) || has(error, DENIED);
  }

  private static boolean has(Throwable error, Set<Integer> numbers) {
    return Errors.causes(error)
        .anyMatch(cause -> cause instanceof SQLException e && numbers.contains(e.getErrorCode()));
  }

  private static void execute(Connection tx, String sql) throws SQLException {
    try (Statement statement = tx.createStatement()) {
      statement.execute(sql);
    }
  }

  private static byte[] bytes(Object value) {
    if (value instanceof UUID id) {
      return Ids.bytes(id);
    }
    return value instanceof byte[] bytes
        ? bytes
        : value.toString().getBytes(StandardCharsets.UTF_8);
  }
}

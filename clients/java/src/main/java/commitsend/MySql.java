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

/** Calls the outbox's procedures on MySQL and MariaDB. */
final class MySql {
  /** A procedure or a savepoint does not exist. */
  private static final int DOES_NOT_EXIST = 1305;

  private static final int NO_SUCH_SESSION = 1094;
  private static final Set<Integer> MISSING = Set.of(1046, 1146, DOES_NOT_EXIST);
  private static final Set<Integer> DENIED = Set.of(1044, 1142, 1143, 1370);

  private MySql() {}

  /** Needs no round trip to the server. Throws for a database that cannot hold the outbox. */
  static boolean is(Connection connection) throws SQLException {
    String product = connection.getMetaData().getDatabaseProductName();
    UnsupportedDatabaseException.check(product);
    return "MySQL".equals(product) || "MariaDB".equals(product);
  }

  /** Calls a procedure, and returns its result or 0. */
  static long call(Connection tx, String procedure, Object... arguments) throws SQLException {
    Schema.Reader<Long> first = rows -> rows != null && rows.next() ? rows.getLong(1) : 0L;
    return read(tx, procedure, first, arguments);
  }

  /** Calls a procedure. Text and bytes travel as base64, which no character set changes. */
  static <T> T read(Connection tx, String procedure, Schema.Reader<T> reader, Object[] arguments)
      throws SQLException {
    return read(tx, procedure, "outbox_writer", reader, arguments);
  }

  /** Calls a procedure that needs {@code role}. */
  static <T> T read(
      Connection tx, String procedure, String role, Schema.Reader<T> reader, Object[] arguments)
      throws SQLException {
    var sql = new StringJoiner(", ", "call outbox_" + procedure + "(", ")");
    Object[] values = arguments.clone();
    for (int i = 0; i < values.length; i++) {
      boolean plain =
          values[i] == null || values[i] instanceof Number || values[i] instanceof Boolean;
      sql.add(plain ? "?" : "from_base64(?)");
      values[i] = plain ? values[i] : Base64.getEncoder().encodeToString(bytes(values[i]));
    }
    return query(tx, sql.toString(), role, reader, values);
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
              ? role.equals(Schema.OWNER)
                  ? "connect with a login that has all privileges on the database"
                  : "grant the role DATABASE_" + role + " to this login as a default role"
              : "connect to the outbox's database, and run `outbox migrate` or `outbox init` on it";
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

  /** Ends another session of the same user, unless it has ended already. */
  static void kill(Connection tx, long session) throws SQLException {
    try {
      execute(tx, "kill " + session);
    } catch (SQLException e) {
      if (e.getErrorCode() != NO_SUCH_SESSION) {
        throw e;
      }
    }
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

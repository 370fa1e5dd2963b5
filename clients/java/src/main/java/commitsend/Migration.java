package commitsend;

import java.io.IOException;
import java.io.InputStream;
import java.io.UncheckedIOException;
import java.nio.charset.StandardCharsets;
import java.sql.Connection;
import java.sql.ResultSet;
import java.sql.SQLException;
import java.sql.Savepoint;
import java.sql.Statement;
import java.util.List;
import java.util.regex.Pattern;

/** Runs the schema scripts that the jar contains. */
final class Migration {
  private static final int NO_SUCH_TABLE = 1146;
  private static final String ALREADY_EXISTS = "23505|42P06|42P07|42710";
  private static final String LOCK = "left(sha2(concat('outbox ', database()), 256), 64)";
  private static final String START = "delimiter $$\n";

  /** A step that must run even if those before it fail. */
  private interface Cleanup extends AutoCloseable {
    @Override
    void close() throws SQLException;
  }

  private Migration() {}

  static void run(Connection connection, Schema schema) throws SQLException {
    boolean mysql = MySql.is(connection);
    if (!mysql && !schema.isDefault()) {
      throw new IllegalStateException(
          "migrate installs only the schema \"outbox\". Hint: run `outbox migrate --schema NAME`");
    }
    try (Statement statement = connection.createStatement()) {
      statement.setEscapeProcessing(false);
      if (mysql) {
        runOnMySql(statement, script("mysql"));
      } else {
        runOnPostgres(statement, script("postgresql"));
      }
    }
  }

  static void run(Connection connection, Schema schema, int needed) throws SQLException {
    boolean mysql;
    try {
      mysql = MySql.is(connection);
    } catch (UnsupportedDatabaseException e) {
      new Log().write(System.Logger.Level.WARNING, "migration skipped: " + e.getMessage(), null);
      return;
    }
    int version = version(script(mysql ? "mysql" : "postgresql"));
    if (version < needed) {
      throw new IllegalArgumentException(
          "the migration needs schema version %d, but this library has version %d for %s."
                  .formatted(needed, version, mysql ? "MySQL" : "PostgreSQL")
              + " Hint: upgrade commitsend, or pass the version for this kind of database");
    }
    run(connection, schema);
  }

  static List<String> mySqlTables() {
    return Pattern.compile("(?m)^create table if not exists (\\w+)")
        .matcher(script("mysql"))
        .results()
        .map(match -> match.group(1))
        .sorted()
        .toList();
  }

  /** The script locks a table of the schema, so two first installations race to create that. */
  private static void runOnPostgres(Statement statement, String script) throws SQLException {
    Connection connection = statement.getConnection();
    Savepoint savepoint = connection.getAutoCommit() ? null : connection.setSavepoint();
    try {
      statement.execute(script);
    } catch (SQLException e) {
      if (Errors.sqlStates(e).noneMatch(state -> state.matches(ALREADY_EXISTS))) {
        throw e;
      }
      if (savepoint != null) {
        connection.rollback(savepoint);
      }
      statement.execute(script);
    }
    if (savepoint != null) {
      connection.releaseSavepoint(savepoint);
    }
  }

  private static void runOnMySql(Statement statement, String script) throws SQLException {
    int version = version(script);
    if (isCurrent(statement, version)) {
      return;
    }
    // The DDL would commit too. Until then, the check's snapshot and table lock would remain.
    statement.execute("commit");
    if (number(statement, "select get_lock(" + LOCK + ", 300)") != 1) {
      throw new SQLException(
          "another session has been migrating the outbox for 300 s. Hint: wait for it, and retry");
    }
    Cleanup unlock = () -> statement.execute("do release_lock(" + LOCK + ")");
    try (unlock) {
      if (!isCurrent(statement, version)) {
        runStatements(statement, script);
      }
    }
  }

  /** The first statement saves the session's settings, and the last restores them. */
  private static void runStatements(Statement statement, String script) throws SQLException {
    int start = script.indexOf(START) + START.length();
    String[] steps = script.substring(start, script.lastIndexOf("delimiter ;")).split("\\$\\$\n");
    statement.execute(steps[0]);
    Cleanup restore = () -> statement.execute(steps[steps.length - 1]);
    try (restore) {
      for (int i = 1; i < steps.length - 1; i++) {
        statement.execute(steps[i]);
      }
    }
  }

  private static boolean isCurrent(Statement statement, long version) throws SQLException {
    String routines =
        "select count(*) from information_schema.routines"
            + " where routine_schema = database() and routine_name = 'outbox_enqueue_bytes'";
    try {
      return number(statement, "select max(version) from outbox_migrations") >= version
          && number(statement, routines) > 0;
    } catch (SQLException e) {
      if (e.getErrorCode() != NO_SUCH_TABLE) {
        throw e;
      }
      return false;
    }
  }

  private static long number(Statement statement, String sql) throws SQLException {
    try (ResultSet row = statement.executeQuery(sql)) {
      return row.next() ? row.getLong(1) : 0;
    }
  }

  /** Returns the last number in the script's first line. */
  private static int version(String script) {
    String title = script.substring(0, script.indexOf('\n'));
    return Integer.parseInt(title.replaceAll(".*\\D(\\d+)\\D*", "$1"));
  }

  private static String script(String vendor) {
    String name = vendor + "/R__commitsend_schema.sql";
    try (InputStream script = Migration.class.getResourceAsStream(name)) {
      return new String(script.readAllBytes(), StandardCharsets.UTF_8).replace("\r\n", "\n");
    } catch (IOException e) {
      throw new UncheckedIOException("cannot read commitsend/" + name, e);
    }
  }
}

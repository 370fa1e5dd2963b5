package commitsend;

import static commitsend.Database.execute;

import com.zaxxer.hikari.HikariDataSource;
import java.net.URI;
import java.nio.file.Files;
import java.nio.file.Path;
import java.sql.Connection;
import java.sql.DriverManager;
import java.sql.SQLException;
import java.util.ArrayList;
import java.util.List;

/** Creates empty databases, which are dropped when the JVM exits. */
enum Server {
  POSTGRES,
  MYSQL,
  H2;

  HikariDataSource create() throws SQLException {
    if (this == POSTGRES) {
      return new Database().pool;
    }
    String name = Database.unique();
    var pool = new HikariDataSource();
    pool.setMinimumIdle(0);
    if (this == H2) {
      pool.setJdbcUrl("jdbc:h2:mem:" + name + ";DB_CLOSE_DELAY=-1");
      return pool;
    }
    String server = URI.create(System.getenv("OUTBOX_TEST_MYSQL_URL")).getRawAuthority();
    Connection admin = DriverManager.getConnection("jdbc:mysql://" + server);
    execute(admin, "create database " + name);
    pool.setJdbcUrl("jdbc:mysql://" + server + "/" + name);
    Runnable drop =
        () -> {
          pool.close();
          try (admin) {
            execute(admin, "drop database " + name);
          } catch (SQLException e) {
            throw new IllegalStateException(e);
          }
        };
    Runtime.getRuntime().addShutdownHook(new Thread(drop));
    return pool;
  }

  /** Returns the qualified name of one of the outbox's tables. */
  String table(String name) {
    return (this == MYSQL ? "outbox_" : "outbox.") + name;
  }

  /** Returns an expression for the settings that the schema scripts change while they run. */
  String settings() {
    if (this == H2) {
      return "''";
    }
    return this == MYSQL
        ? "concat_ws(' ', @@sql_mode, @@character_set_client, @@character_set_results,"
            + " @@collation_connection, @@autocommit)"
        : "concat_ws(' ', current_setting('search_path'), current_setting('lock_timeout'),"
            + " current_setting('standard_conforming_strings'))";
  }

  String settings(Connection connection) throws SQLException {
    return column(connection, "select " + settings()).get(0);
  }

  /** Installs a schema without timers: version 20 on PostgreSQL, and 3 on MySQL. */
  void installOldSchema(Connection connection) throws Exception {
    var scripts = new ArrayList<String>();
    if (this == POSTGRES) {
      String steps = "case installed when 0 then s.version = 0 else s.version > installed end";
      scripts.add(
          Files.readString(Path.of("../schema.sql")).replace(steps, "s.version between 1 and 20"));
    } else {
      String script = Files.readString(Path.of("../schema.mysql.sql"));
      List<String> all = List.of(script.split("\\$\\$\n"));
      for (String statement : all.subList(1, all.size())) {
        scripts.add(statement);
        if (statement.startsWith("insert ignore into outbox_migrations values (3,")) {
          break;
        }
      }
      scripts.add(all.get(all.size() - 2));
    }
    try (var statement = connection.createStatement()) {
      statement.setEscapeProcessing(false);
      for (String sql : scripts) {
        statement.execute(sql);
      }
    }
  }

  static List<String> column(Connection connection, String sql) throws SQLException {
    try (var statement = connection.createStatement()) {
      var column = new ArrayList<String>();
      for (var rows = statement.executeQuery(sql); rows.next(); ) {
        column.add(rows.getString(1));
      }
      return column;
    }
  }
}

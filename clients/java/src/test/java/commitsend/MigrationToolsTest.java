package commitsend;

import static commitsend.Server.column;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import commitsend.MigrationTool.WithFlyway;
import commitsend.MigrationTool.WithLiquibase;
import jakarta.persistence.Entity;
import jakarta.persistence.Id;
import java.nio.file.Path;
import java.sql.Connection;
import java.util.List;
import java.util.stream.Collectors;
import javax.sql.DataSource;
import org.flywaydb.core.api.FlywayException;
import org.hibernate.cfg.Configuration;
import org.junit.jupiter.api.Tag;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;

/** The manual's recipes, with the jar's resources and with printed files. */
class MigrationToolsTest {
  @TempDir Path directory;

  @Entity(name = "outbox_events")
  static class OwnEvent {
    @Id long id;
    String note;
  }

  @Test
  void flywayInstallsOnPostgres() throws Exception {
    migrateAndCheck(new WithFlyway(Server.POSTGRES, directory, false), Server.POSTGRES.create());
  }

  @Test
  void liquibaseInstallsOnMySql() throws Exception {
    migrateAndCheck(new WithLiquibase(Server.MYSQL, directory, false), Server.MYSQL.create());
  }

  @Tag("long")
  @ParameterizedTest
  @CsvSource({"POSTGRES, false", "POSTGRES, true", "MYSQL, false", "MYSQL, true"})
  void flyway(Server server, boolean printed) throws Exception {
    var tool = new WithFlyway(server, directory, printed);
    installResetAndInstall(tool);
    if (printed) {
      tool.print("flyway", "V2__outbox.sql", oldVersion(server));
    }
    DataSource old = withOldSchema(server);
    if (server == Server.MYSQL) {
      assertThrows(FlywayException.class, () -> tool.migrate(old));
      tool.useBaseline();
    }
    migrateAndCheck(tool, old);
    migrateAndCheck(tool, withCurrentSchema(server));
  }

  @Tag("long")
  @ParameterizedTest
  @CsvSource({"POSTGRES, false", "POSTGRES, true", "MYSQL, false", "MYSQL, true"})
  void liquibase(Server server, boolean printed) throws Exception {
    var tool = new WithLiquibase(server, directory, printed);
    String diff = tool.diff(installResetAndInstall(tool));
    assertTrue(diff.contains("<createTable tableName=\"outbox_events\""), diff);
    assertFalse(diff.replace("outbox_events", "").contains("outbox"), diff);
    if (printed) {
      tool.print("liquibase", "outbox.sql", oldVersion(server));
    }
    migrateAndCheck(tool, withOldSchema(server));
  }

  @Tag("long")
  @ParameterizedTest
  @CsvSource({"POSTGRES, false", "POSTGRES, true", "MYSQL, false", "MYSQL, true"})
  void oneCallWithAVersionInstalls(Server server, boolean flyway) throws Exception {
    MigrationTool tool =
        flyway
            ? new WithFlyway(server, directory, false)
            : new WithLiquibase(server, directory, false);
    tool.useVersion();
    migrateAndCheck(tool, server.create());
  }

  @Test
  void liquibaseSkipsH2() throws Exception {
    var tool = new WithLiquibase(Server.H2, directory, false);
    try (var pool = Server.H2.create();
        Connection connection = pool.getConnection()) {
      tool.migrate(pool);
      assertEquals(List.of("1", "2"), column(connection, "select id from databasechangelog"));
      tool.useVersion();
      tool.migrate(pool);
      assertEquals(List.of("3"), column(connection, "select count(*) from databasechangelog"));
    }
  }

  @Test
  void manualExcludesExactlyOurTables() throws Exception {
    assertEquals(
        Outbox.mySqlTables().stream()
            .map(table -> table.substring("outbox_".length()))
            .collect(Collectors.joining("|", "table:outbox_(", "),view:outbox_message_status")),
        MigrationTool.property("excludeObjects"));
  }

  private static DataSource installResetAndInstall(MigrationTool tool) throws Exception {
    DataSource pool = tool.server.create();
    migrateAndCheck(tool, pool);
    var hibernate = new Configuration().addAnnotatedClass(OwnEvent.class);
    hibernate.getProperties().put("hibernate.connection.datasource", pool);
    hibernate.setProperty("hibernate.hbm2ddl.auto", "validate").buildSessionFactory().close();
    try (Connection connection = pool.getConnection()) {
      new Outbox().withoutTransactionCheck().enqueue(connection, "t", 1);
      tool.reset(pool);
      migrateAndCheck(tool, pool);
      assertEquals(
          tool.server == Server.MYSQL ? List.of() : List.of("t"),
          column(connection, "select topic from " + tool.server.table("message")));
    }
    return pool;
  }

  private static void migrateAndCheck(MigrationTool tool, DataSource pool) throws Exception {
    tool.migrate(pool);
    tool.validate(pool);
    try (Connection connection = pool.getConnection()) {
      MigrateTest.assertCurrent(connection);
      assertEquals(
          List.of("100% Zü", "100% Zü"), column(connection, "select note from outbox_events"));
      List<String> settings = column(connection, "select settings from outbox_events order by id");
      assertEquals(settings.get(0), settings.get(1));
    }
  }

  private static int oldVersion(Server server) {
    return server == Server.MYSQL ? 3 : 20;
  }

  private static DataSource withOldSchema(Server server) throws Exception {
    DataSource pool = server.create();
    try (Connection connection = pool.getConnection()) {
      server.installOldSchema(connection);
    }
    return pool;
  }

  private static DataSource withCurrentSchema(Server server) throws Exception {
    DataSource pool = server.create();
    new Outbox().migrate(pool);
    return pool;
  }
}

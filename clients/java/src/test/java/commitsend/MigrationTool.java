package commitsend;

import static org.junit.jupiter.api.Assertions.assertEquals;

import java.io.IOException;
import java.io.StringReader;
import java.nio.file.Files;
import java.nio.file.Path;
import java.sql.Connection;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Properties;
import java.util.regex.Pattern;
import javax.sql.DataSource;
import liquibase.Scope;
import liquibase.changelog.FastCheckService;
import liquibase.command.CommandScope;
import liquibase.database.DatabaseFactory;
import liquibase.database.jvm.JdbcConnection;
import liquibase.resource.ClassLoaderResourceAccessor;
import liquibase.resource.CompositeResourceAccessor;
import liquibase.resource.DirectoryResourceAccessor;
import org.flywaydb.core.Flyway;
import org.flywaydb.core.api.migration.BaseJavaMigration;
import org.flywaydb.core.api.migration.Context;
import org.flywaydb.core.api.migration.JavaMigration;

/** An application's migrations in a directory, with the outbox's as the manual describes it. */
abstract class MigrationTool {
  final Server server;
  final Path directory;

  MigrationTool(Server server, Path directory) throws IOException {
    this.server = server;
    this.directory = directory;
    Files.writeString(
        directory.resolve("V1__shop.sql"),
        "create table outbox_events (id bigint primary key, note varchar(99), settings text);\n"
            + insert(1));
    Files.writeString(directory.resolve("R__later.sql"), insert(2));
  }

  abstract void migrate(DataSource pool) throws Exception;

  abstract void useVersion() throws IOException;

  abstract void validate(DataSource pool) throws Exception;

  abstract void reset(DataSource pool) throws Exception;

  private String insert(int id) {
    return "insert into outbox_events values (%d, '100%% Zü', %s);\n"
        .formatted(id, server.settings());
  }

  void print(String tool, String file, int from) throws Exception {
    var command =
        new ArrayList<>(
            List.of(
                System.getenv("OUTBOX_TEST_BINARY"),
                "migrate",
                "--print",
                "--tool",
                tool,
                "--from",
                "" + from));
    if (server == Server.MYSQL) {
      command.add("--mysql");
    }
    var process = new ProcessBuilder(command).redirectOutput(directory.resolve(file).toFile());
    assertEquals(0, process.start().waitFor());
  }

  /** Returns the manual's code blocks in a language. */
  static String manual(String language) throws IOException {
    return String.join(
        "",
        Pattern.compile("(?s)```" + language + "\n(.*?)```")
            .matcher(Files.readString(Path.of("../../docs/clients/java.md")))
            .results()
            .map(block -> block.group(1))
            .toList());
  }

  static String property(String name) throws IOException {
    var properties = new Properties();
    properties.load(new StringReader(manual("properties")));
    return properties.getProperty(name);
  }

  static final class WithFlyway extends MigrationTool {
    private final Map<String, String> settings = new HashMap<>();
    private JavaMigration[] migrations = {};

    WithFlyway(Server server, Path directory, boolean printed) throws Exception {
      super(server, directory);
      String locations = printed ? "classpath:db/migration" : property("spring.flyway.locations");
      settings.put(
          "flyway.locations",
          locations
              .replace("classpath:db/migration", "filesystem:" + directory)
              .replace("{vendor}", server == Server.MYSQL ? "mysql" : "postgresql"));
      if (printed) {
        print("flyway", "V2__outbox.sql", 0);
      }
    }

    void useBaseline() throws IOException {
      settings.put("flyway.baselineOnMigrate", property("spring.flyway.baseline-on-migrate"));
      settings.put("flyway.baselineVersion", property("spring.flyway.baseline-version"));
    }

    /** Replaces the jar's migration by one call with a version, as the example has it. */
    @Override
    void useVersion() {
      settings.put("flyway.locations", "filesystem:" + directory);
      migrations = new JavaMigration[] {new V2__Outbox()};
    }

    private final class V2__Outbox extends BaseJavaMigration {
      @Override
      public void migrate(Context context) throws Exception {
        new Outbox().migrate(context.getConnection(), server == Server.MYSQL ? 6 : 30);
      }
    }

    private Flyway load(DataSource pool) {
      return Flyway.configure()
          .javaMigrations(migrations)
          .configuration(settings)
          .dataSource(pool)
          .cleanDisabled(false)
          .load();
    }

    @Override
    void migrate(DataSource pool) {
      load(pool).migrate();
    }

    @Override
    void validate(DataSource pool) {
      load(pool).validate();
    }

    @Override
    void reset(DataSource pool) {
      load(pool).clean();
    }
  }

  static final class WithLiquibase extends MigrationTool {
    static {
      System.setProperty("liquibase.analytics.enabled", "false");
    }

    WithLiquibase(Server server, Path directory, boolean printed) throws Exception {
      super(server, directory);
      if (printed) {
        print("liquibase", "outbox.sql", 0);
      }
      Files.writeString(
          directory.resolve("changelog.xml"),
          """
          <databaseChangeLog xmlns="http://www.liquibase.org/xml/ns/dbchangelog"
              xmlns:xsi="http://www.w3.org/2001/XMLSchema-instance"
              xsi:schemaLocation="http://www.liquibase.org/xml/ns/dbchangelog
                  http://www.liquibase.org/xml/ns/dbchangelog/dbchangelog-latest.xsd">
            <changeSet id="1" author="shop"><sqlFile path="V1__shop.sql"/></changeSet>
            %s
            <changeSet id="2" author="shop"><sqlFile path="R__later.sql"/></changeSet>
          </databaseChangeLog>
          """
              .formatted(printed ? "<include file=\"outbox.sql\"/>" : manual("xml")));
    }

    /** Replaces the jar's changelog by the manual's change with a version. */
    @Override
    void useVersion() throws IOException {
      String change = manual("yaml");
      Files.writeString(
          directory.resolve("outbox.yaml"),
          server == Server.MYSQL ? change.replaceAll("version: \\d+", "version: 6") : change);
      Path changelog = directory.resolve("changelog.xml");
      Files.writeString(
          changelog,
          Files.readString(changelog).replace(manual("xml"), "<include file=\"outbox.yaml\"/>"));
    }

    @Override
    void migrate(DataSource pool) throws Exception {
      run(pool, new CommandScope("update").addArgumentValue("changelogFile", "changelog.xml"));
    }

    @Override
    void validate(DataSource pool) throws Exception {
      run(pool, new CommandScope("validate").addArgumentValue("changelogFile", "changelog.xml"));
    }

    @Override
    void reset(DataSource pool) throws Exception {
      run(pool, new CommandScope("dropAll"));
    }

    /** Returns the changelog that would give an empty database the schema of {@code pool}. */
    String diff(DataSource pool) throws Exception {
      Path file = directory.resolve("diff.xml");
      try (Connection reference = pool.getConnection()) {
        var command =
            new CommandScope("diffChangelog")
                .addArgumentValue("changelogFile", file.toString())
                .addArgumentValue("referenceDatabase", database(reference));
        if (server == Server.MYSQL) {
          command.addArgumentValue("excludeObjects", property("excludeObjects"));
        }
        run(server.create(), command);
      }
      return Files.readString(file);
    }

    private void run(DataSource pool, CommandScope command) throws Exception {
      var files =
          new CompositeResourceAccessor(
              new DirectoryResourceAccessor(directory), new ClassLoaderResourceAccessor());
      Map<String, Object> scope = Map.of(Scope.Attr.resourceAccessor.name(), files);
      try (Connection connection = pool.getConnection()) {
        Scope.child(
            scope,
            () -> {
              // Liquibase remembers for each URL that it is up to date, also after dropAll.
              Scope.getCurrentScope().getSingleton(FastCheckService.class).clearCache();
              command.addArgumentValue("database", database(connection)).execute();
            });
      }
    }

    private static liquibase.database.Database database(Connection connection) throws Exception {
      return DatabaseFactory.getInstance()
          .findCorrectDatabaseImplementation(new JdbcConnection(connection));
    }
  }
}

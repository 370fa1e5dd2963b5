package commitsend.spring;

import commitsend.Outbox;
import java.sql.SQLException;
import java.sql.SQLFeatureNotSupportedException;
import javax.sql.DataSource;

/** Installs or upgrades the schema when an application starts. */
final class StartupMigration {
  /** Like the Flyway and Liquibase recipes, it skips a database such as H2. */
  StartupMigration(Outbox outbox, DataSource dataSource) throws SQLException {
    try {
      outbox.migrate(dataSource);
    } catch (SQLFeatureNotSupportedException unsupported) {
      System.getLogger("commitsend")
          .log(System.Logger.Level.WARNING, "migration skipped: " + unsupported.getMessage());
    }
  }
}

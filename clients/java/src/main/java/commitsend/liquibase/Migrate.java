package commitsend.liquibase;

import commitsend.Outbox;
import java.sql.SQLException;
import liquibase.change.custom.CustomTaskChange;
import liquibase.change.custom.CustomTaskRollback;
import liquibase.database.Database;
import liquibase.database.jvm.JdbcConnection;
import liquibase.exception.CustomChangeException;
import liquibase.exception.ValidationErrors;
import liquibase.resource.ResourceAccessor;

/** Liquibase's {@code customChange} for {@link Outbox#migrate(java.sql.Connection, int)}. */
public final class Migrate implements CustomTaskChange, CustomTaskRollback {
  private String version = "";

  /** Liquibase sets only a property that also has a getter. */
  public String getVersion() {
    return version;
  }

  /** Sets the schema version that the application needs. */
  public void setVersion(String version) {
    this.version = String.valueOf(version);
  }

  @Override
  public ValidationErrors validate(Database database) {
    var errors = new ValidationErrors();
    if (!version.matches("[0-9]{1,9}")) {
      errors.addError(
          "the outbox's change needs a number as its version. Hint: set the parameter version to"
              + " the schema version that the application needs");
    }
    return errors;
  }

  @Override
  public void execute(Database database) throws CustomChangeException {
    var connection = ((JdbcConnection) database.getConnection()).getUnderlyingConnection();
    try {
      new Outbox().migrate(connection, Integer.parseInt(version));
    } catch (SQLException e) {
      throw new CustomChangeException(e.getMessage(), e);
    }
  }

  /** Keeps the schema, which may hold unsent messages. */
  @Override
  public void rollback(Database database) {}

  @Override
  public String getConfirmationMessage() {
    return "Migrated the outbox's schema to version " + version + " or later";
  }

  @Override
  public void setUp() {}

  @Override
  public void setFileOpener(ResourceAccessor files) {}
}

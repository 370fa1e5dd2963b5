package db.migration;

import commitsend.Outbox;
import java.sql.SQLException;
import org.flywaydb.core.api.migration.BaseJavaMigration;
import org.flywaydb.core.api.migration.Context;

public class V2__Outbox extends BaseJavaMigration {
  @Override
  public void migrate(Context context) throws SQLException {
    new Outbox().migrate(context.getConnection(), 30);
  }
}

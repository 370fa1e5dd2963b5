package commitsend;

import java.sql.Connection;
import java.sql.SQLException;

/** Code that runs in a database transaction, and may throw the checked exception {@code E}. */
@FunctionalInterface
public interface TransactionalWork<E extends Exception> {
  /** Does the work on {@code tx}. It must not commit, roll back or close the connection. */
  void run(Connection tx) throws SQLException, E;
}

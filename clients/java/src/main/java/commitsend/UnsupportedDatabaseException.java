package commitsend;

import java.sql.SQLFeatureNotSupportedException;

/** The connection belongs to a database that cannot hold the outbox. */
final class UnsupportedDatabaseException extends SQLFeatureNotSupportedException {
  private static final long serialVersionUID = 1L;

  /** Other names pass, because drivers for PostgreSQL's relatives report their own. */
  private static final String[] PRODUCTS = {
    "H2", "HSQL", "SQLite", "Apache Derby", "DuckDB", "Oracle", "Microsoft SQL Server", "DB2"
  };

  private UnsupportedDatabaseException(String product) {
    super(
        "the outbox needs PostgreSQL, MySQL or MariaDB, but this database is "
            + product
            + ". Hint: in tests, use FakeOutbox.start(), or @WithFakeOutbox in Spring Boot",
        "0A000");
  }

  static void check(String product) throws UnsupportedDatabaseException {
    for (String unsupported : PRODUCTS) {
      if (product != null && product.startsWith(unsupported)) {
        throw new UnsupportedDatabaseException(product);
      }
    }
  }
}

package commitsend;

import java.sql.Connection;
import java.sql.SQLException;

/** The isolation levels that a handler's transaction can have. */
enum Isolation {
  READ_COMMITTED,
  REPEATABLE_READ,
  SERIALIZABLE;

  /** The transaction has run a query, which fixes its level. */
  static final String TOO_LATE = "25001";

  static Isolation of(int level) {
    return switch (level) {
      case Connection.TRANSACTION_READ_COMMITTED -> READ_COMMITTED;
      case Connection.TRANSACTION_REPEATABLE_READ -> REPEATABLE_READ;
      case Connection.TRANSACTION_SERIALIZABLE -> SERIALIZABLE;
      default ->
          throw new IllegalArgumentException(
              "isolation level %d is not supported. Hint: pass".formatted(level)
                  + " Connection.TRANSACTION_READ_COMMITTED, TRANSACTION_REPEATABLE_READ or"
                  + " TRANSACTION_SERIALIZABLE");
    };
  }

  /** Sets it for this transaction alone. JDBC's setter would change the pooled session. */
  void set(Connection tx) throws SQLException {
    try (var statement = tx.createStatement()) {
      statement.execute("set transaction isolation level " + name().replace('_', ' '));
    } catch (SQLException e) {
      if (!TOO_LATE.equals(e.getSQLState())) {
        throw e;
      }
      throw new SQLException(
          "cannot set the isolation level, because a hook has run a query in the transaction."
              + " Hint: set the level on the pool, and not on the consumer",
          TOO_LATE,
          e);
    }
  }
}

package commitsend;

import java.sql.SQLException;
import java.util.Objects;
import java.util.stream.Stream;

/** Inspects exceptions, which frameworks often wrap several times. */
final class Errors {
  private static final int MYSQL_DEADLOCK = 1213;
  private static final int MARIADB_RECORD_CHANGED = 1020;

  private Errors() {}

  static Stream<Throwable> causes(Throwable error) {
    // The limit ends a cyclic chain.
    return Stream.iterate(error, Objects::nonNull, Throwable::getCause).limit(20);
  }

  /** Returns the outermost exception by which a handler chose what happens next, or null. */
  static Throwable decision(Throwable error) {
    return causes(error)
        .filter(cause -> cause instanceof PermanentException || isPostponement(cause))
        .findFirst()
        .orElse(null);
  }

  static boolean isPostponement(Throwable decision) {
    return decision instanceof UnavailableException || decision instanceof RetryAfterException;
  }

  static Stream<String> sqlStates(Throwable error) {
    return causes(error)
        .map(cause -> cause instanceof SQLException e ? e.getSQLState() : null)
        .filter(Objects::nonNull);
  }

  /** Returns whether the error is a serialization failure or a deadlock. */
  static boolean isConflict(Throwable error) {
    return causes(error).anyMatch(cause -> cause instanceof SQLException e && hasConflictCode(e));
  }

  /** Only MySQL's errors have a number. Connector/J also reports a lock timeout as 40001. */
  private static boolean hasConflictCode(SQLException error) {
    int number = error.getErrorCode();
    return number == 0
        ? String.valueOf(error.getSQLState()).matches("40001|40P01")
        : number == MYSQL_DEADLOCK || number == MARIADB_RECORD_CHANGED;
  }

  /** Returns whether {@code inbox_verify} found another transaction than the claim's. */
  static boolean isTransactionEnded(SQLException error) {
    return "2D000".equals(error.getSQLState());
  }

  /** Returns the error and those of its causes that add information. */
  static String describe(Throwable error) {
    var text = new StringBuilder(error.toString());
    for (Throwable cause : causes(error).skip(1).toList()) {
      if (text.indexOf(Objects.toString(cause.getMessage(), cause.toString())) < 0) {
        text.append("; caused by ").append(cause);
      }
    }
    return text.toString();
  }
}

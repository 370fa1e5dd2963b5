package commitsend;

import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.Objects;

/** Validation of arguments, before the database is touched. */
final class Checks {
  private Checks() {}

  /** PostgreSQL's text and jsonb cannot hold NUL or a lone surrogate. */
  static boolean isStorable(int codePoint) {
    return codePoint != 0 && Character.getType(codePoint) != Character.SURROGATE;
  }

  static String text(String what, String value) {
    if (!Objects.requireNonNull(value, what).codePoints().allMatch(Checks::isStorable)) {
      throw new IllegalArgumentException(
          what + " contains NUL or a lone surrogate, which PostgreSQL cannot store");
    }
    return value;
  }

  static String name(String what, String value) {
    int length = text(what, value).getBytes(StandardCharsets.UTF_8).length;
    if (length < 1 || length > 63) {
      throw new IllegalArgumentException(what + " must have 1 to 63 bytes, but has " + length);
    }
    return value;
  }

  static String type(String value) {
    if (text("type", value).isEmpty()) {
      throw new IllegalArgumentException(
          "the event type is empty. Hint: use a name such as order.placed");
    }
    return value;
  }

  static int positive(String what, int value) {
    if (value < 1) {
      throw new IllegalArgumentException(what + " must be positive, but is " + value);
    }
    return value;
  }

  static Duration positive(String what, Duration value) {
    if (notNegative(what, value).isZero()) {
      throw new IllegalArgumentException(what + " must be positive, but is zero");
    }
    return value;
  }

  static Duration notNegative(String what, Duration value) {
    if (Objects.requireNonNull(value, what).isNegative()) {
      throw new IllegalArgumentException(what + " must not be negative, but is " + value);
    }
    return value;
  }
}

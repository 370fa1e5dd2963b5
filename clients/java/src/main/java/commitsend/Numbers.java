package commitsend;

import java.math.BigDecimal;
import java.math.MathContext;
import java.math.RoundingMode;
import java.nio.charset.StandardCharsets;
import java.util.ArrayDeque;
import java.util.ArrayList;
import java.util.List;

/** Finds the numbers of a JSON document that one of Java's types would change. */
final class Numbers {
  // The types that change a number, as bits.
  static final int INTEGER = 1;
  static final int FLOAT = 2;
  static final int DOUBLE = 4;
  static final int TIME = 8;

  /** In seconds, this is the year 10000. In milliseconds it is 1978. */
  private static final BigDecimal TIME_MAX = BigDecimal.valueOf(253_402_300_800L);

  /** Every type holds an integer of this many digits. */
  private static final int SAFE_DIGITS = 7;

  /** Longer numbers and larger exponents would make the arithmetic slow. */
  private static final int DIGITS_MAX = 1000;

  /** A number. {@code path} is a hash of the names that lead to it. */
  record Found(long path, int changedBy) {}

  private Numbers() {}

  /** Returns null unless the text is a number of a reasonable size. */
  static BigDecimal parse(String text) {
    if (text == null || text.length() > DIGITS_MAX) {
      return null;
    }
    try {
      var number = new BigDecimal(text);
      return Math.abs((long) number.scale()) > DIGITS_MAX ? null : number.stripTrailingZeros();
    } catch (NumberFormatException e) {
      return null;
    }
  }

  /** A binary type holds 0.1, because it gives back every digit that was written. */
  static int changedBy(BigDecimal number) {
    return (number.scale() > 0 ? INTEGER : 0)
        | (holds(number.floatValue(), number) ? 0 : FLOAT)
        | (holds(number.doubleValue(), number) ? 0 : DOUBLE)
        | (number.abs().compareTo(TIME_MAX) >= 0 ? TIME : 0);
  }

  private static boolean holds(double binary, BigDecimal number) {
    var digits = new MathContext(number.precision(), RoundingMode.HALF_EVEN);
    return Double.isFinite(binary) && new BigDecimal(binary).round(digits).compareTo(number) == 0;
  }

  /** Returns the numbers that some type changes, in one pass. It does not validate the JSON. */
  static List<Found> atRisk(byte[] json) {
    var found = new ArrayList<Found>();
    var parents = new ArrayDeque<Long>();
    long parent = 0;
    long path = 0;
    long lastString = 0;
    for (int at = 0; at < json.length; at++) {
      byte next = json[at];
      if (next == '"') {
        for (lastString = 1, at++;
            at < json.length && json[at] != '"';
            at += json[at] == '\\' ? 2 : 1) {
          lastString = lastString * 257 + json[at];
        }
      } else if (next == ':') {
        path = parent * 1_000_003 + lastString;
      } else if (next == '{') {
        parents.push(parent);
        parent = path;
      } else if (next == '}' && !parents.isEmpty()) {
        path = parent;
        parent = parents.pop();
      } else if (next == '-' || next >= '0' && next <= '9') {
        at = readNumber(json, at, path, found) - 1;
      }
    }
    return found;
  }

  /** Returns the position after the number. */
  private static int readNumber(byte[] json, int start, long path, List<Found> found) {
    int end = start;
    boolean integer = true;
    for (; end < json.length && "-0123456789+.eE".indexOf(json[end]) >= 0; end++) {
      integer &= "+.eE".indexOf(json[end]) < 0;
    }
    if (!integer || end - start > SAFE_DIGITS) {
      String text = new String(json, start, end - start, StandardCharsets.US_ASCII);
      BigDecimal value = parse(text);
      int changedBy = value == null ? 0 : changedBy(value);
      if (changedBy != 0) {
        found.add(new Found(path, changedBy));
      }
    }
    return end;
  }
}

package commitsend;

import java.math.BigInteger;
import java.time.Instant;
import java.time.OffsetDateTime;
import java.time.ZoneOffset;
import java.time.ZonedDateTime;
import java.time.format.DateTimeFormatter;
import java.util.Calendar;
import java.util.Date;
import java.util.Map;
import java.util.function.Function;

/** The rules of portable JSON, for both versions of Jackson. */
final class Portable {
  private static final long MAX_SAFE_INTEGER = (1L << 53) - 1;

  /** The types that become text. The last two extend Date, but are not points in time. */
  static final Map<Class<?>, Function<Object, String>> TIMES =
      Map.of(
          Instant.class, time -> format((Instant) time),
          OffsetDateTime.class, time -> format(((OffsetDateTime) time).toInstant()),
          ZonedDateTime.class, time -> format(((ZonedDateTime) time).toInstant()),
          Calendar.class, time -> format(((Calendar) time).toInstant()),
          Date.class, time -> format(((Date) time).toInstant()),
          java.sql.Date.class, Object::toString,
          java.sql.Time.class, Object::toString);

  private Portable() {}

  static boolean isSafe(long value) {
    return value >= -MAX_SAFE_INTEGER && value <= MAX_SAFE_INTEGER;
  }

  static boolean isSafe(BigInteger value) {
    return value.bitLength() < Long.SIZE && isSafe(value.longValue());
  }

  private static String format(Instant time) {
    OffsetDateTime utc = time.atOffset(ZoneOffset.UTC);
    if (utc.getYear() < 0 || utc.getYear() > 9999) {
      throw new Json.OutOfRange("RFC 3339 cannot represent the time " + time, true);
    }
    return DateTimeFormatter.ISO_OFFSET_DATE_TIME.format(utc);
  }
}

package commitsend;

import java.time.Duration;
import java.util.concurrent.ThreadLocalRandom;
import java.util.concurrent.TimeUnit;

/** Exponential backoff with jitter. */
final class Backoff {
  /** About 32 years, which still fits a long in nanoseconds. */
  private static final long MILLIS_MAX = 1_000_000_000_000L;

  private Backoff() {}

  /** Doubles {@code initial} for each further failure up to {@code max}, less up to 20% jitter. */
  static Duration delay(Duration initial, Duration max, int failures) {
    double millis = Math.min(Math.scalb((double) millis(initial), failures - 1), millis(max));
    return Duration.ofMillis((long) (millis * ThreadLocalRandom.current().nextDouble(0.8, 1)));
  }

  /** Returns the wait before the next try at a database or a broker, which is at most 5 s. */
  static Duration afterOutage(int failures) {
    return delay(Duration.ofMillis(100), Duration.ofSeconds(5), failures);
  }

  /** Unlike {@link Duration#toMillis}, this does not overflow for a duration that means forever. */
  static long millis(Duration duration) {
    return Math.min(TimeUnit.MILLISECONDS.convert(duration), MILLIS_MAX);
  }
}

package commitsend;

import java.time.Duration;
import java.util.concurrent.ThreadLocalRandom;

/** Exponential backoff with jitter. */
final class Backoff {
  private Backoff() {}

  /** Doubles {@code initial} for each further failure up to {@code max}, less up to 20% jitter. */
  static Duration delay(Duration initial, Duration max, int failures) {
    double millis = Math.min(Math.scalb((double) initial.toMillis(), failures - 1), max.toMillis());
    return Duration.ofMillis((long) (millis * ThreadLocalRandom.current().nextDouble(0.8, 1)));
  }
}

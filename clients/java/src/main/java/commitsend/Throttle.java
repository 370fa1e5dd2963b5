package commitsend;

import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicLong;

/** Limits one kind of log line to once in 10 s. */
final class Throttle {
  private static final long INTERVAL_NANOS = TimeUnit.SECONDS.toNanos(10);

  private final AtomicLong last = new AtomicLong(System.nanoTime() - INTERVAL_NANOS);

  boolean allows() {
    long before = last.get();
    long now = System.nanoTime();
    return now - before >= INTERVAL_NANOS && last.compareAndSet(before, now);
  }
}

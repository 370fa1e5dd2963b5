package commitsend;

import io.micrometer.core.instrument.Counter;
import io.micrometer.core.instrument.MeterRegistry;
import io.micrometer.core.instrument.Timer;
import java.time.Duration;
import java.time.Instant;
import java.util.EnumMap;
import java.util.Locale;
import java.util.Map;
import java.util.stream.LongStream;

/** A consumer's metrics. Does nothing without Micrometer. */
class Metrics {
  enum Count {
    APPLIED,
    DUPLICATES,
    RETRIES,
    POSTPONED,
    DEAD,
    INBOX_OUTAGES,
    OFFSETS_LOST
  }

  /** {@code registry} is a {@code MeterRegistry}, or null for the global one. */
  static Metrics of(String consumer, Object registry) {
    return Classpath.has("io.micrometer.core.instrument.Metrics")
        ? new Micrometer(consumer, registry)
        : new Metrics();
  }

  void add(Count count, long amount) {}

  void recordLag(Instant enqueued) {}

  private static final class Micrometer extends Metrics {
    private static final Duration[] LAG_BUCKETS =
        LongStream.of(10, 50, 100, 500, 1000, 5000, 10_000, 60_000, 300_000, 3_600_000)
            .mapToObj(Duration::ofMillis)
            .toArray(Duration[]::new);

    private final Map<Count, Counter> counters = new EnumMap<>(Count.class);
    private final Timer lag;

    Micrometer(String consumer, Object given) {
      MeterRegistry registry =
          given == null
              ? io.micrometer.core.instrument.Metrics.globalRegistry
              : (MeterRegistry) given;
      for (Count count : Count.values()) {
        String name = "outbox.consumer." + count.name().toLowerCase(Locale.ROOT);
        counters.put(count, registry.counter(name, "consumer", consumer));
      }
      lag =
          Timer.builder("outbox.consumer.lag")
              .tag("consumer", consumer)
              .serviceLevelObjectives(LAG_BUCKETS)
              .register(registry);
    }

    @Override
    void add(Count count, long amount) {
      counters.get(count).increment(amount);
    }

    @Override
    void recordLag(Instant enqueued) {
      lag.record(Duration.between(enqueued, Instant.now()));
    }
  }
}

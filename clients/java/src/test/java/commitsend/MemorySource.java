package commitsend;

import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.time.Instant;
import java.util.List;
import java.util.Map;
import java.util.UUID;
import java.util.concurrent.CompletableFuture;

/** Stands in for a broker. The shared scenarios test the real ones. */
final class MemorySource extends Source {
  private final CompletableFuture<State> state = new CompletableFuture<>();
  private Object owner = new Object();

  InboxConsumer.Builder builder(Inbox inbox) {
    return InboxConsumer.builder(inbox, this).backoff(Duration.ofMillis(1), Duration.ofMillis(5));
  }

  @Override
  void read(State started) throws InterruptedException {
    started.sourceFetched();
    state.complete(started);
    while (!started.stop.isSet()) {
      started.stop.pauseAfterOutage(10);
    }
  }

  /** Returns a future that completes when the message is acknowledged. */
  CompletableFuture<Void> send(String key, String payload) {
    return send(key, payload, Map.of());
  }

  CompletableFuture<Void> send(String key, String payload, Map<String, byte[]> headers) {
    var envelope = new Envelope(headers, null, bytes(payload), "ce_", null);
    envelope.id = UUID.nameUUIDFromBytes(bytes(payload));
    envelope.topic = "t";
    envelope.key = bytes(key);
    envelope.time = Instant.now();
    var acknowledged = new CompletableFuture<Void>();
    var job = new Job(envelope, owner, () -> acknowledged.complete(null));
    state.join().scheduler.submit(List.of(job));
    return acknowledged;
  }

  void rebalance() {
    state.join().scheduler.cancel(owner);
    owner = new Object();
  }

  static byte[] bytes(String text) {
    return text.getBytes(StandardCharsets.UTF_8);
  }
}

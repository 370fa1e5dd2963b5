package commitsend;

import java.nio.ByteBuffer;
import java.time.Duration;
import java.util.concurrent.TimeUnit;

/**
 * A message that this process holds. Unless noted, its fields are used only by the worker that has
 * taken it, and by the scheduler between attempts.
 */
final class Job {
  private static final long QUEUE_WAIT_NANOS_MAX = TimeUnit.SECONDS.toNanos(5);

  final Envelope envelope;

  /** Jobs with equal lanes run in order. A job without a key has its own lane. */
  final Object lane;

  /** The partition assignment or channel that delivered the message. */
  final Object owner;

  /** The attempts of a job from the queue, or null for a job from the broker. */
  final Integer attempts;

  /** No other attempt may run in this process at the same time. */
  final boolean alone;

  /** The bytes of a job from the queue. */
  final long size;

  final long receivedNanos = System.nanoTime();

  private final Runnable acknowledge;
  private String reference;

  /** Set by any thread when the owner or the lease is lost. The message is then delivered again. */
  volatile boolean revoked;

  /** Guarded by the scheduler. */
  boolean running;

  boolean finished;

  /** The job was applied or dead-lettered, so the next deferred message of its key may be due. */
  boolean advanced;

  /** The largest batch that may contain the job. */
  int limit = Integer.MAX_VALUE;

  /** Its {@link #limit} comes from a failed batch. */
  boolean split;

  /** At most this many messages with the same limit run at once. 0 unless it is a crash suspect. */
  int suspectLimit;

  /** An attempt was recorded, so the job's claim must end that record. */
  boolean recorded;

  /** A closing transaction's claim rejected its batch, so a lease does not show that it may run. */
  boolean rejected;

  /** The later jobs of its lane follow it to the queue. */
  boolean movesLane;

  /** If set, the job's next step is {@code inbox_requeue} instead of an attempt. */
  Deferral deferral;

  /** A failed attempt whose handler may have committed. The next verdict shows whether it did. */
  Deferral suspectedCommit;

  /** How long the job waits before its next step, or null. */
  Duration pause;

  /** How long the finished job waits in the database, if this process chose that. */
  Duration dueIn;

  private int pauses;
  private int queueWaits;
  private long queueWaitBeganNanos;

  /** A job from the broker. {@code acknowledge} runs on a worker and must not throw. */
  Job(Envelope envelope, Object owner, Runnable acknowledge) {
    this.envelope = envelope;
    this.lane = envelope.key == null ? this : ByteBuffer.wrap(envelope.key);
    this.owner = owner;
    this.acknowledge = acknowledge;
    attempts = null;
    alone = false;
    size = 0;
  }

  /** A job from the queue. It never shares a lane with jobs from the broker. */
  Job(InboxFunctions.QueueRow row) {
    envelope = row.message();
    reference = row.reference();
    lane = References.lane(reference);
    owner = this;
    acknowledge = () -> {};
    attempts = row.attempts();
    alone = row.alone();
    size = (long) envelope.payload.length + row.envelope().length;
  }

  /** Returns whether it comes from the queue, and not from the broker. */
  boolean deferred() {
    return attempts != null;
  }

  /** Returns the lane of a job from the queue, as the database names it. */
  String queueLane() {
    return References.lane(reference);
  }

  String reference(String consumer) {
    if (reference == null) {
      reference = References.of(envelope, consumer);
    }
    return reference;
  }

  /** Returns the number of the next attempt. */
  int attempt() {
    return attempts == null ? 1 : attempts + 1;
  }

  boolean hasUnstoredResult() {
    return deferral != null || suspectedCommit != null;
  }

  /** Returns false if the job would lose its progress, or its turn to run alone. */
  boolean mayBeGivenBack() {
    return !(hasUnstoredResult() || split || rejected || alone);
  }

  /** Waits for its key's messages in the queue. Returns false if it has waited long enough. */
  boolean awaitQueue() {
    long now = System.nanoTime();
    if (queueWaits++ == 0) {
      queueWaitBeganNanos = now;
    } else if (now - queueWaitBeganNanos >= QUEUE_WAIT_NANOS_MAX) {
      return false;
    }
    pause = Backoff.delay(Duration.ofMillis(10), Duration.ofMillis(500), queueWaits);
    return true;
  }

  boolean awaitsQueue() {
    return queueWaits > 0;
  }

  boolean hasBackedOff() {
    return pauses > 0;
  }

  void backOff() {
    pause = Backoff.afterOutage(++pauses);
  }

  /** Waits in memory for a dependency of the handler, as long as the database would choose. */
  void awaitDependency() {
    pause = Backoff.delay(Duration.ofSeconds(1), Duration.ofSeconds(30), ++pauses);
  }

  void finish(boolean advanced) {
    this.advanced = advanced;
    finished = true;
    if (!revoked) {
      acknowledge.run();
    }
  }
}

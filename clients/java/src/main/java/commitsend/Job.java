package commitsend;

import java.nio.ByteBuffer;
import java.util.concurrent.Future;

/** A received message that is not yet applied or dead-lettered. */
final class Job {
  final Envelope envelope;

  /** Jobs with equal lanes run one at a time, in order. A job without a key has its own lane. */
  final Object lane;

  /** The partition assignment or channel that delivered the message. */
  final Object owner;

  /** Reports the finished job to its source. Runs on a worker and must not throw. */
  final Runnable acknowledge;

  /** Set when the owner is lost. The broker then delivers the message again. */
  volatile boolean cancelled;

  /** Used only by the worker that runs the job. */
  int failures;

  /** Guarded by the dispatcher. */
  boolean running;

  /** The pending run. Guarded by the dispatcher. */
  Future<?> scheduled;

  Job(Envelope envelope, Object owner, Runnable acknowledge) {
    this.envelope = envelope;
    this.lane = envelope.key == null ? this : ByteBuffer.wrap(envelope.key);
    this.owner = owner;
    this.acknowledge = acknowledge;
  }
}

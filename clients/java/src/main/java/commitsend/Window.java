package commitsend;

/** Sizes a fetch from the queue, so that the process holds only what it can start soon. */
final class Window {
  private static final double AHEAD_MILLIS = 250;
  private static final double SAMPLE_MILLIS_MAX = 1000;
  private static final int ROWS_USUAL = 256;
  private static final int ROWS_MAX = 4096;
  private static final long BYTES_MAX = 64L << 20;

  /**
   * What the process holds of the queue.
   *
   * @param idleWorkers the workers for which it has no job that can start
   * @param busy no worker is free, and the next free one would cause a fetch
   */
  record Held(int jobs, long bytes, int idleWorkers, boolean busy) {}

  private final int workers;
  private final long batchSize;
  private final int capacityMax;

  /** The moving average of a batch's duration, or NaN if unknown. It has one writer at a time. */
  private volatile double batchMillis = Double.NaN;

  Window(int workers, int batchSize) {
    this.workers = workers;
    this.batchSize = Math.min(batchSize, ROWS_MAX);
    capacityMax = Math.max(ROWS_MAX, workers);
  }

  void record(double millis) {
    double sample = Math.min(millis, SAMPLE_MILLIS_MAX);
    batchMillis = Double.isNaN(batchMillis) ? sample : batchMillis + (sample - batchMillis) / 8;
  }

  void reset() {
    batchMillis = Double.NaN;
  }

  int laneRows() {
    return (int) Math.min(batchSize * turns(), ROWS_MAX);
  }

  /** Returns the number of rows to ask for. */
  int room(Held held) {
    if (held.bytes > BYTES_MAX || held.jobs >= 2L * capacityMax || held.busy && turns() == 1) {
      return 0;
    }
    long capacity = capacity();
    long room = held.jobs <= capacity / 2 ? capacity - held.jobs : 0;
    // Hot keys, suspects or paused lanes may fill the window while workers are idle.
    long forIdle = held.idleWorkers * batchSize;
    forIdle = Math.max(forIdle, Math.min(forIdle * turns(), capacity / 2));
    return (int) Math.min(Math.max(room, forIdle), ROWS_MAX);
  }

  private long capacity() {
    long slots = workers * batchSize;
    return Math.min(Math.min(slots * turns(), Math.max(ROWS_USUAL, 2 * slots)), capacityMax);
  }

  /** Returns how many batches a worker can start soon. */
  private long turns() {
    double millis = batchMillis;
    return Double.isNaN(millis) ? 1 : 1 + (long) Math.min(AHEAD_MILLIS / millis, ROWS_MAX);
  }
}

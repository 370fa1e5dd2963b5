package commitsend;

import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicReference;

/** Stops the threads of a consumer, and keeps the error that caused it, if any. */
final class StopSignal {
  private final CountDownLatch set = new CountDownLatch(1);
  private final AtomicReference<Throwable> error = new AtomicReference<>();
  private final CompletableFuture<Void> actions = new CompletableFuture<>();

  void set() {
    set.countDown();
    actions.complete(null);
  }

  /** The action runs on the thread that sets the signal, or now if it is set. */
  void whenSet(Runnable action) {
    actions.thenRun(action);
  }

  void fail(Throwable cause) {
    if (!isSet()) {
      error.compareAndSet(null, cause);
    }
    set();
  }

  boolean isSet() {
    return set.getCount() == 0;
  }

  Throwable error() {
    return error.get();
  }

  void await() throws InterruptedException {
    set.await();
  }

  /** Waits before the next connection attempt, for at most 5 s or until the signal is set. */
  void pauseAfterOutage(int failures) throws InterruptedException {
    set.await(Backoff.afterOutage(failures).toMillis(), TimeUnit.MILLISECONDS);
  }
}
